"""Lists and downloads the files of a backup. restic's output is streamed, and nothing is written to this node's volumes.

Each restic process spends half a second on deriving its key. A download therefore runs `ls`, for the file's type and permissions,
concurrently with `dump`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from typing import Any, NamedTuple

import msgspec

from common.errors import InvalidArgument, NotFound, ShoalError
from common.protocol.backup_files import DATA_FRAME, END_FRAME, HEAD_FRAME, DownloadFrame
from worker.storage.backups.file_archive import archive_directory, archive_file
from worker.storage.backups.file_entries import BackupFile, BackupPath, parse_file_listing
from worker.storage.backups.operations import BackupOperations, TargetRef
from worker.storage.backups.repository import BackupRepository
from worker.storage.backups.selection import select_backup_snapshot
from worker.storage.backups.snapshots import BackupSnapshot

UNVERIFIED_LISTING_TIMEOUT = 15  # seconds, after which the repository's server may be the cause


class BackupSource(NamedTuple):
    """Selects a backup, with the arguments of `BackupOperations.restore`."""

    ref: TargetRef
    key: str = ""
    at: str = ""
    node: str = ""
    command: str = ""


class BackupDownload(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Holds the first frame of a download."""

    snapshot: BackupSnapshot
    file: BackupFile
    name: str


class BackupFileReader:
    """Reads files from the snapshot that a restore on this node would select. Its methods raise the errors of a restore."""

    def __init__(self, backups: BackupOperations) -> None:
        self._backups = backups

    async def list_files(
        self, source: BackupSource, path: BackupPath, *, recursive: bool
    ) -> AsyncGenerator[dict[str, Any], None]:
        """Yield the messages of a listing (BackupFilesJson): the contents of a directory, or else the file itself."""
        command = ("ls", "--json", "--recursive") if recursive else ("ls", "--json")
        async with (
            self._run_on_snapshot(source, path, [command]) as (snapshot, (listing,)),
            aclosing(parse_file_listing(listing, path.root)) as batches,
        ):
            file, *children = await _read_first_batch(batches, snapshot, path)
            yield {"Snapshot": snapshot, "Files": children if file.type == "dir" else [file]}
            async for batch in batches:
                yield {"Files": batch}
        yield {"Complete": True}

    async def download(
        self, source: BackupSource, path: BackupPath, *, as_archive: bool
    ) -> AsyncGenerator[DownloadFrame, None]:
        """Yield the frames of a file's content, or of a tar archive for a directory or with `as_archive`."""
        async with self._run_on_snapshot(source, path, [("ls", "--json"), ("dump",)]) as (snapshot, (listing, dump)):
            async with aclosing(listing), aclosing(parse_file_listing(listing, path.root)) as batches:
                file = (await _read_first_batch(batches, snapshot, path))[0]

            if file.type == "dir":
                content = archive_directory(dump, file, path)
            elif file.type != "file":
                raise InvalidArgument(f"{path.relative} is a {file.type}, not a regular file: download its directory")
            elif as_archive:
                content = archive_file(_require_size(dump, file), file, path)
            else:
                content = _require_size(dump, file)

            head = BackupDownload(snapshot=snapshot, file=file, name=path.name)
            yield DownloadFrame(HEAD_FRAME, msgspec.json.encode(head))
            async with aclosing(content):
                async for chunk in content:
                    yield DownloadFrame(DATA_FRAME, chunk)
        yield DownloadFrame(END_FRAME)

    @asynccontextmanager
    async def _run_on_snapshot(
        self, source: BackupSource, path: BackupPath, commands: Sequence[Sequence[str]]
    ) -> AsyncIterator[tuple[BackupSnapshot, list[AsyncGenerator[bytes, None]]]]:
        """Select the snapshot, and yield it with the output of each restic command for `path`. The block's end stops them."""
        query = self._backups.build_query(path.volume, source.at, source.node)
        repository = await self._backups.open_known_repository(source.ref, source.key)
        snapshots = await _list_snapshots(repository, path.volume)
        snapshot = select_backup_snapshot(snapshots, path.volume, query, source.command)

        async with AsyncExitStack() as processes:
            outputs = []
            for command in commands:
                process = repository.restic.start(*command, "--no-lock", snapshot.id, path.absolute)
                outputs.append(await processes.enter_async_context(process))
            yield snapshot, outputs


async def _list_snapshots(repository: BackupRepository, volume: str) -> list[BackupSnapshot]:
    """List snapshots without first verifying access, unless that is slow: restic retries a failing server for many minutes."""
    with suppress(TimeoutError):
        async with asyncio.timeout(UNVERIFIED_LISTING_TIMEOUT):
            return await repository.list_snapshots(volume)
    await repository.restic.verify_access()
    return await repository.list_snapshots(volume)


async def _read_first_batch(
    batches: AsyncIterator[list[BackupFile]], snapshot: BackupSnapshot, path: BackupPath
) -> list[BackupFile]:
    """Return the first files of a listing, which starts with `path` itself. Raises NotFound."""
    files = await anext(batches, None)
    if not files and "\N{REPLACEMENT CHARACTER}" in path.relative:  # which restic lists in place of an invalid byte
        raise InvalidArgument(
            f"cannot read {path.relative} on its own, because its name is not valid UTF-8: download its parent directory"
        )
    if not files or files[0].path != path.relative:
        raise NotFound(
            f"no such file or directory in snapshot {snapshot.id[:8]} of volume {path.volume}: {path.relative}. "
            "List the files with `shoal volume files`, or select an older backup with --at or --snapshot"
        )
    return files


async def _require_size(dump: AsyncIterator[bytes], file: BackupFile) -> AsyncGenerator[bytes, None]:
    size = 0
    async for chunk in dump:
        size += len(chunk)
        yield chunk
    if size != file.size:
        raise ShoalError(
            f"restic returned {size} of the {file.size} bytes of {file.path}: check the backups with `shoal volume check`"
        )
