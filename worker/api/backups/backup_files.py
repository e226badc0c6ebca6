"""Serves the endpoints that list and download the files of a backup (common/protocol/backup_files.py)."""

from __future__ import annotations

import shlex
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Protocol
from urllib.parse import quote

import msgspec
from aiohttp import web

from common.api import http
from common.errors import ShoalError
from common.masking import mask_credentials
from common.protocol.backup_files import DATA_FRAME, DOWNLOAD_PATH, ERROR_FRAME, FILES_PATH, DownloadFrame
from worker.api.backups.backups import BackupRequestBase
from worker.api.images.registries import stream_json_messages
from worker.storage.backups.file_entries import BackupPath
from worker.storage.backups.files import BackupDownload, BackupFileReader, BackupSource
from worker.storage.backups.repository import ProgressMessages

DownloadFrames = AsyncGenerator[DownloadFrame, None]
_BINARY = "application/octet-stream"


class BackupFilesRequest(BackupRequestBase, frozen=True, kw_only=True):
    """Requests `path` from a backup. `at` and `node` select the snapshot as in a restore.

    A `recursive` listing includes subdirectories. With `archive`, a download is a tar archive even for a file.
    """

    volume: str
    path: str = ""
    at: str = ""
    node: str = ""
    recursive: bool = False
    archive: bool = False

    def to_source(self, subcommand: str, *arguments: str) -> BackupSource:
        """`subcommand` and `arguments` form the command that an error suggests."""
        flags = {"--from": mask_credentials(self.target), "--on": self.on}
        words = [word for flag, value in flags.items() if value for word in (flag, value)]
        command = shlex.join(["shoal", "volume", subcommand, self.volume, self.path or ".", *arguments, *words])
        return BackupSource(self.resolved_target, self.key, self.at, self.node, command)


class BackupFilesExecutor(Protocol):
    """Reads a backup, either on this node or on the node that would restore it."""

    def list_files(self, request: BackupFilesRequest) -> ProgressMessages: ...

    def download(self, request: BackupFilesRequest) -> DownloadFrames:
        """Yield the frames of a download. A failure is raised, and is never a frame."""


class LocalBackupFiles:
    def __init__(self, reader: BackupFileReader) -> None:
        self._reader = reader

    def list_files(self, request: BackupFilesRequest) -> ProgressMessages:
        path = BackupPath(request.volume, request.path)
        return self._reader.list_files(request.to_source("files"), path, recursive=request.recursive)

    def download(self, request: BackupFilesRequest) -> DownloadFrames:
        path = BackupPath(request.volume, request.path)
        return self._reader.download(request.to_source("download", "DESTINATION"), path, as_archive=request.archive)


def backup_file_routes(executor: BackupFilesExecutor) -> list[web.RouteDef]:
    async def list_files(request: web.Request) -> web.StreamResponse:
        """`POST /shoal/v1/volumes/files`: Lists the [files in a backup](backups.md#files-in-a-backup) as JSON lines with
        `Files`. The first line also has the `Snapshot`, and the last has `Complete` or `error`. Takes `Path` and `Recursive`,
        and selects the backup as `restore` does.
        """
        body = await http.read_json(request, BackupFilesRequest)
        return await stream_json_messages(request, executor.list_files(body))

    async def download(request: web.Request) -> web.StreamResponse:
        body = await http.read_json(request, BackupFilesRequest)
        async with aclosing(executor.download(body)) as frames:
            async with http.interrupt_on_disconnect(request):
                head = await anext(frames)
            return await http.stream_response(request, _encode_frames(head, frames), _BINARY, must_complete=True)

    async def download_in_browser(request: web.Request) -> web.StreamResponse:
        """Send the bare content as an attachment. A failure aborts the connection, so the browser discards the file.

        `GET /shoal/v1/volumes/download?volume=data&path=a.txt`: Returns a file from a backup, or a directory as a tar archive.
        `target`, `at` and `on` select the backup as for `restore`. A failure during the transfer aborts the connection. The
        command uses `POST`, whose framed response also carries the cause.
        """
        fields = {name: request.query.get(name, "") for name in ("volume", "path", "target", "at", "on")}
        async with aclosing(executor.download(BackupFilesRequest(**fields))) as frames:  # type: ignore[arg-type]
            async with http.interrupt_on_disconnect(request):
                head = msgspec.json.decode((await anext(frames)).payload, type=BackupDownload)
            name = f"{head.name}.tar" if head.file.type == "dir" else head.name
            headers = {
                "Content-Disposition": f"attachment; filename*=UTF-8''{quote(name, safe='')}",
                "Cache-Control": "no-store",
                "X-Content-Type-Options": "nosniff",
            }
            content = (frame.payload async for frame in frames if frame.kind == DATA_FRAME)
            return await http.stream_response(request, content, _BINARY, headers=headers, must_complete=True)

    return [
        web.post(FILES_PATH, list_files),
        web.post(DOWNLOAD_PATH, download),
        web.get(DOWNLOAD_PATH, download_in_browser, allow_head=False),
    ]


async def _encode_frames(head: DownloadFrame, frames: AsyncIterator[DownloadFrame]) -> AsyncGenerator[bytes, None]:
    yield head.encode()
    try:
        async for frame in frames:
            yield frame.encode()
    except ShoalError as error:
        yield DownloadFrame(ERROR_FRAME, error.message.encode(errors="replace")).encode()
