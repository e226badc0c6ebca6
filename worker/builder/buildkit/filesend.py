"""Sends files to a client for `--output type=local`, using fsutil's protocol."""

from __future__ import annotations

import asyncio
import os
import stat as modes
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from worker.builder.buildkit.grpc import GrpcClient, GrpcMessageStream
from worker.builder.buildkit.session_messages import DATA, FAILURE, FINISH, REQUEST, STAT, Packet, Stat

FILE_SEND_PATH = "/moby.filesync.v1.FileSend/DiffCopy"
_CHUNK_SIZE = 1 << 17
_STAT_BATCH_SIZE = 500  # files to stat per thread call
# sockets cannot be sent
_GO_FILE_TYPES = {
    modes.S_IFDIR: 1 << 31,
    modes.S_IFLNK: 1 << 27,
    modes.S_IFBLK: 1 << 26,
    modes.S_IFIFO: 1 << 25,
    modes.S_IFCHR: 1 << 26 | 1 << 21,
    modes.S_IFREG: 0,
}
_GO_SPECIAL_BITS = ((modes.S_ISUID, 1 << 23), (modes.S_ISGID, 1 << 22), (modes.S_ISVTX, 1 << 20))


async def send_directory_to_client(client: GrpcClient, directory: Path) -> None:
    """Send everything under `directory`. Raises GrpcCallFailed, Http2StreamLost, OSError."""
    async with client.open_stream(FILE_SEND_PATH, Packet) as pipe:
        sender = _Sender(pipe, directory)
        async with asyncio.TaskGroup() as group:
            listing_task = group.create_task(sender.send_listing())
            await sender.serve()
            listing_task.cancel()
        await pipe.end()


class _Sender:
    def __init__(self, pipe: GrpcMessageStream[Packet, Packet], directory: Path) -> None:
        self._pipe = pipe
        self._directory = directory
        self._paths: list[str] = []  # in listing order

    async def send_listing(self) -> None:
        stats = _walk(self._directory)
        while batch := await asyncio.to_thread(lambda: list(islice(stats, _STAT_BATCH_SIZE))):
            for stat in batch:
                self._paths.append(stat.path)
                await self._pipe.send(Packet(type=STAT, stat=stat))
        await self._pipe.send(Packet(type=STAT))

    async def serve(self) -> None:
        """Send the contents that the client requests, until it finishes."""
        while packets := await self._pipe.receive():
            for packet in packets:
                if packet.type == REQUEST:
                    await self._send_file(packet.id)
                elif packet.type == FAILURE:
                    raise OSError(f"the client failed to write the files: {packet.data.decode(errors='replace')}")
                elif packet.type == FINISH:
                    await self._pipe.send(Packet(type=FINISH))
                    return

    async def _send_file(self, index: int) -> None:
        with (self._directory / self._paths[index]).open("rb") as file:
            while data := await asyncio.to_thread(file.read, _CHUNK_SIZE):
                await self._pipe.send(Packet(type=DATA, id=index, data=data))
        await self._pipe.send(Packet(type=DATA, id=index))


def _walk(directory: Path) -> Iterator[Stat]:
    """Yield parents before their children. If several paths share an inode, the later ones link to the first."""
    inodes: dict[tuple[int, int], str] = {}
    pending = [iter(_sorted_entries(directory))]
    while pending:
        entry = next(pending[-1], None)
        if entry is None:
            pending.pop()
            continue
        info = entry.stat(follow_symlinks=False)
        if modes.S_IFMT(info.st_mode) in _GO_FILE_TYPES:
            yield _describe_file(entry.path, str(Path(entry.path).relative_to(directory)), info, inodes)
        if modes.S_ISDIR(info.st_mode):
            pending.append(iter(_sorted_entries(Path(entry.path))))


def _sorted_entries(directory: Path) -> list[os.DirEntry[str]]:
    with os.scandir(directory) as entries:
        return sorted(entries, key=lambda entry: os.fsencode(entry.name))


def _describe_file(path: str, name: str, info: os.stat_result, inodes: dict[tuple[int, int], str]) -> Stat:
    if modes.S_ISLNK(info.st_mode):
        return to_fsutil_stat(info, name, os.readlink(path))
    first = name
    if modes.S_ISREG(info.st_mode) and info.st_nlink > 1:
        first = inodes.setdefault((info.st_dev, info.st_ino), name)
    return to_fsutil_stat(info, name, first if first != name else "")


def to_fsutil_stat(info: os.stat_result, name: str, link: str = "") -> Stat:
    """Convert to an fsutil Stat, with Go's mode bits."""
    special = sum(flag for bit, flag in _GO_SPECIAL_BITS if info.st_mode & bit)
    return Stat(
        path=name,
        mode=_GO_FILE_TYPES.get(modes.S_IFMT(info.st_mode), 0) | special | info.st_mode & 0o777,
        uid=info.st_uid,
        gid=info.st_gid,
        size=info.st_size if modes.S_ISREG(info.st_mode) and not link else 0,
        mod_time=info.st_mtime_ns,
        linkname=link,
        devmajor=os.major(info.st_rdev),
        devminor=os.minor(info.st_rdev),
    )
