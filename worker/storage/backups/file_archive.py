"""Turns the output of `restic dump` into a tar archive like that of `docker cp`, whose root is the requested file or directory.

restic prints a file as it is. For a directory, it prints an archive in which each name is a whole path in the snapshot, and which
lacks the directory itself. It also ends that archive properly after a failure, so the end is passed on only once restic has succeeded.
"""

from __future__ import annotations

import asyncio
import io
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator

from common.errors import ShoalError
from worker.storage.backups.file_entries import BackupFile, BackupPath

_END_OF_ARCHIVE = bytes(2 * tarfile.BLOCKSIZE)
_EXTENSION_TYPES = (tarfile.XHDTYPE, tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK)
_MIN_CHUNK_SIZE = 64 << 10  # bytes


async def archive_file(dump: AsyncIterator[bytes], file: BackupFile, path: BackupPath) -> AsyncGenerator[bytes, None]:
    yield _format_root_header(file, path.name)
    async for chunk in dump:
        yield chunk
    yield bytes(_padded(file.size) - file.size) + _END_OF_ARCHIVE


async def archive_directory(
    dump: AsyncIterator[bytes], file: BackupFile, path: BackupPath
) -> AsyncGenerator[bytes, None]:
    reader = _DumpReader(dump)
    output = bytearray(_format_root_header(file, path.name))
    while member := await _read_member(reader):
        output += _format_renamed_header(member, path)
        remaining = _padded(member.size)
        while remaining or len(output) >= _MIN_CHUNK_SIZE:
            data = await reader.read(min(remaining, _MIN_CHUNK_SIZE))
            remaining -= len(data)
            output += data
            if len(output) >= _MIN_CHUNK_SIZE:
                yield bytes(output)
                output.clear()
                await asyncio.sleep(0)  # buffered output can hold thousands of headers

    async for _ in dump:  # raises if restic has failed
        pass
    yield bytes(output) + _END_OF_ARCHIVE


class _DumpReader:
    def __init__(self, chunks: AsyncIterator[bytes]) -> None:
        self._chunks = chunks
        self._buffer = bytearray()

    async def read(self, size: int) -> bytes:
        """Return exactly `size` bytes. Raises ShoalError."""
        while len(self._buffer) < size:
            chunk = await anext(self._chunks, None)
            if chunk is None:
                raise ShoalError("restic returned an incomplete archive: check the backups with `shoal volume check`")
            self._buffer += chunk
        data = bytes(self._buffer[:size])
        del self._buffer[:size]
        return data


async def _read_member(reader: _DumpReader) -> tarfile.TarInfo | None:
    """Read the headers of the next member, or return None at the end of the archive."""
    headers = b""
    while any(block := await reader.read(tarfile.BLOCKSIZE)):
        headers += block
        try:
            header = tarfile.TarInfo.frombuf(block, "utf-8", "surrogateescape")
            if header.type not in _EXTENSION_TYPES:
                return header if headers == block else _parse_extended_headers(headers)
        except tarfile.TarError as error:
            raise ShoalError(f"restic returned an invalid archive: {error}") from None
        headers += await reader.read(_padded(header.size))
    return None


def _parse_extended_headers(headers: bytes) -> tarfile.TarInfo | None:
    with tarfile.open(fileobj=io.BytesIO(headers), mode="r:", encoding="utf-8") as archive:
        return archive.next()


def _format_renamed_header(member: tarfile.TarInfo, path: BackupPath) -> bytes:
    absolute = f"/{member.name}"
    if not absolute.startswith(f"{path.absolute}/"):
        raise ShoalError(f"restic returned {member.name!r}, which is outside {path.absolute}")
    member.name = path.name + absolute.removeprefix(path.absolute)
    member.pax_headers = {key: value for key, value in member.pax_headers.items() if key != "path"}
    return member.tobuf(tarfile.PAX_FORMAT, "utf-8")


def _format_root_header(file: BackupFile, name: str) -> bytes:
    member = tarfile.TarInfo(name)
    if file.type == "dir":
        member.type = tarfile.DIRTYPE
    else:
        member.size = file.size
    member.mode = file.mode
    member.uid = file.uid
    member.gid = file.gid
    member.mtime = int(file.modified.timestamp())
    return member.tobuf(tarfile.PAX_FORMAT, "utf-8")


def _padded(size: int) -> int:
    return size + -size % tarfile.BLOCKSIZE
