"""Serves `shoal cluster recover`, and the endpoint through which this node's manager saves cluster backups."""

from __future__ import annotations

import asyncio
from typing import Any

import msgspec
from aiohttp import web

from common.api import http
from common.errors import InvalidArgument
from common.model import Target
from common.model.target import NODES_PREFIX
from common.protocol.cluster_recovery import RECOVER_PATH, SAVE_BACKUP_PATH, RecoverRequest, SaveBackupRequest
from worker.api.backups.backup_targets import CreateBackupTargetRequest
from worker.api.images.registries import stream_json_messages
from worker.storage.backups.repository import ProgressMessages
from worker.storage.recovery.recovery import ClusterRecovery
from worker.storage.recovery.saving import ClusterBackupWriter


class ClusterRecoveryEndpoints:
    def __init__(self, writer: ClusterBackupWriter, recovery: ClusterRecovery) -> None:
        self._writer = writer
        self._recovery = recovery

    def routes(self) -> list[web.RouteDef]:
        return [web.post(SAVE_BACKUP_PATH, self.save), web.post(RECOVER_PATH, self.recover)]

    async def save(self, request: web.Request) -> web.Response:
        try:
            body = msgspec.json.decode(await http.read_large_body(request), type=SaveBackupRequest)
        except msgspec.DecodeError as error:
            raise InvalidArgument(f"invalid backup request: {error}") from None
        async with http.interrupt_on_disconnect(request):
            return http.json_response(await self._writer.save(body))

    async def recover(self, request: web.Request) -> web.StreamResponse:
        """`POST /shoal/v1/cluster/recover`: Recovers a lost cluster on this node from a restic repository, and streams the
        progress.
        """
        body = await http.read_json(request, RecoverRequest)
        return await stream_json_messages(request, self._stream_progress(body, _source_target(body)))

    async def _stream_progress(self, request: RecoverRequest, target: Target) -> ProgressMessages:
        messages = asyncio.Queue[dict[str, Any]](maxsize=1)
        recovery = asyncio.create_task(self._recovery.recover(request, target, messages.put))
        next_message = asyncio.create_task(messages.get())
        try:
            while True:
                await asyncio.wait([recovery, next_message], return_when=asyncio.FIRST_COMPLETED)
                if not next_message.done() and messages.empty():
                    recovery.result()  # raises its error
                    return
                yield await next_message
                next_message = asyncio.create_task(messages.get())
        finally:
            next_message.cancel()
            recovery.cancel()
            await asyncio.gather(next_message, recovery, return_exceptions=True)


def _source_target(request: RecoverRequest) -> Target:
    """Validate the repository and its credentials as `target add` does. Raises InvalidArgument."""
    if not request.key.strip():
        raise InvalidArgument("the repository's key is required: pass --key-file")
    if request.repository.startswith(NODES_PREFIX):
        raise InvalidArgument("cannot recover from the lost cluster's nodes: pass a directory or a repository URL")
    target, _ = CreateBackupTargetRequest(
        name="source", repository=request.repository, env=request.env, key=request.key
    ).to_target()
    return target
