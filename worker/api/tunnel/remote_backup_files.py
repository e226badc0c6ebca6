"""Reads the files of a backup on the node that would restore it, and relays them without storing them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import aclosing, contextmanager
from dataclasses import dataclass
from typing import Any

import msgspec

from common.errors import ShoalError, Unavailable
from common.net.tunnel_api import NodeLocation
from common.protocol.backup_files import DOWNLOAD_PATH, END_FRAME, ERROR_FRAME, FILES_PATH, DownloadFrameDecoder
from worker.api.backups.backup_files import BackupFilesRequest, DownloadFrames, LocalBackupFiles
from worker.api.tunnel.pool import TunnelNotServed
from worker.api.tunnel.remote_backups import BackupRouter, require_credentials
from worker.api.tunnel.remote_post import post_to_node, stream_from_node
from worker.storage.backups.repository import ProgressMessages


@dataclass(eq=False)
class BackupFilesRouter:
    """Serves this node's users."""

    local: LocalBackupFiles
    router: BackupRouter

    async def list_files(self, request: BackupFilesRequest) -> ProgressMessages:
        node, request = await self.router.locate_backup(request)
        messages = self._list_remotely(node, request) if node else self.local.list_files(request)
        async with aclosing(messages):
            async for message in messages:
                yield message

    async def download(self, request: BackupFilesRequest) -> DownloadFrames:
        node, request = await self.router.locate_backup(request)
        frames = self._download_remotely(node, request) if node else self.local.download(request)
        async with aclosing(frames):
            async for frame in frames:
                yield frame

    async def _list_remotely(self, node: NodeLocation, request: BackupFilesRequest) -> ProgressMessages:
        message: dict[str, Any] = {}
        with _suggest_another_node():
            async with aclosing(post_to_node(self.router.pool, node, FILES_PATH, request)) as lines:
                async for line in lines:
                    try:
                        message = msgspec.json.decode(line, type=dict[str, Any])
                    except msgspec.DecodeError:  # the response ended within a line
                        raise _interrupted(node) from None
                    yield message
        if "Complete" not in message and "error" not in message:
            raise _interrupted(node)

    async def _download_remotely(self, node: NodeLocation, request: BackupFilesRequest) -> DownloadFrames:
        decoder = DownloadFrameDecoder()
        chunks = stream_from_node(self.router.pool, node, DOWNLOAD_PATH, request)
        is_complete = False
        with _suggest_another_node():
            async with aclosing(chunks):
                async for chunk in chunks:
                    for frame in decoder.feed(chunk):
                        if frame.kind == ERROR_FRAME:
                            raise ShoalError(f"node {node.host}: {frame.payload.decode(errors='replace')}")
                        is_complete = frame.kind == END_FRAME
                        yield frame
        if not is_complete:
            raise _interrupted(node)


class PeerBackupFiles(LocalBackupFiles):
    """Serves manager nodes, which must send the target's credentials, as for a restore."""

    def list_files(self, request: BackupFilesRequest) -> ProgressMessages:
        return super().list_files(require_credentials(request))

    def download(self, request: BackupFilesRequest) -> DownloadFrames:
        return super().download(require_credentials(request))


@contextmanager
def _suggest_another_node() -> Iterator[None]:
    try:
        yield
    except (TunnelNotServed, Unavailable) as error:
        raise Unavailable(f"{error.message}. To read the backup on another node, pass --on NODE") from None


def _interrupted(node: NodeLocation) -> Unavailable:
    return Unavailable(f"node {node.host} closed the connection before the response was complete: try again")
