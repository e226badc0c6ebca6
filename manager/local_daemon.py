"""Calls the daemon on the manager's own node, which makes requests to git servers, registries and backup targets on its behalf."""

from __future__ import annotations

import asyncio
import io
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import quote

import aiohttp
import msgspec

from common.api.parse import parse_base64_json_header
from common.errors import Unavailable, error_from_status
from common.model import SECOND, Target
from common.model.compose_import import ComposeImport
from common.model.volume_restore import VolumeRestore
from common.net.internal_http import create_internal_session
from common.protocol.backup_api import RESTORE_PATH, RESTORED_STATUS, SNAPSHOT_ID_PREFIX
from common.protocol.cluster_recovery import SAVE_BACKUP_PATH, SaveBackupRequest, SaveBackupResponse
from common.protocol.compose_import_api import ADVANCE_IMPORT_PATH, ImportReport
from common.protocol.gitops_api import (
    REPOSITORY_DEPLOY_PATH,
    REPOSITORY_PATH,
    BuildEvent,
    DeployCommitRequest,
    PollRepositoryRequest,
    PollRepositoryResponse,
)
from common.protocol.tag_lookup_api import TAG_LOOKUP_PATH, TagLookup, TagLookupResult
from common.reasons import ERROR_FIELD_HEADER

POLL_TIMEOUT = 120.0  # seconds
LOGIN_TIMEOUT = 60.0  # seconds
IMPORT_STEP_TIMEOUT = 120.0  # seconds
KILL_TIMEOUT = 15.0  # seconds
STARTUP_TIMEOUT = 30.0  # seconds to wait for the daemon to start listening
RETRY_DELAY = 1.0


def deploy_commit_timeout(request: DeployCommitRequest) -> float:
    """Return the seconds to wait for the daemon, which enforces the build's own timeout."""
    return request.repository.follow.timeout / SECOND + POLL_TIMEOUT


class LocalDaemonClient:
    """Calls the daemon at `socket`. Re-raises the daemon's errors, and raises Unavailable if it does not respond."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket

    async def poll_repository(self, request: PollRepositoryRequest) -> PollRepositoryResponse:
        response = await self._post(REPOSITORY_PATH, msgspec.json.encode(request), POLL_TIMEOUT)
        return msgspec.json.decode(response, type=PollRepositoryResponse)

    async def deploy_commit(self, request: DeployCommitRequest, report: Callable[[BuildEvent], None]) -> None:
        """Run one attempt of a followed stack's build. Cancellation stops it."""

        async def receive(event: BuildEvent) -> None:
            report(event)

        await self.stream_commit_deploy(request, receive)

    async def stream_commit_deploy(
        self, request: DeployCommitRequest, send: Callable[[BuildEvent], Awaitable[None]]
    ) -> None:
        """Act like `deploy_commit`, for a receiver that can be slower than the build."""
        timeout = deploy_commit_timeout(request)
        async with self._open(REPOSITORY_DEPLOY_PATH, msgspec.json.encode(request), timeout) as response:
            async for line in response.content:
                await send(msgspec.json.decode(line, type=BuildEvent))

    async def log_in(self, header: str) -> str:
        """Verify X-Registry-Auth credentials with their registry. Return the identity token that it issues, or "". Raises Unauthorized."""
        response = await self._post(
            "/auth", msgspec.json.encode(parse_base64_json_header(header, dict[str, str])), LOGIN_TIMEOUT
        )
        return str(msgspec.json.decode(response, type=dict[str, str]).get("IdentityToken", ""))

    async def look_up_tag(self, lookup: TagLookup) -> TagLookupResult:
        response = await self._post(TAG_LOOKUP_PATH, msgspec.json.encode(lookup), POLL_TIMEOUT)
        return msgspec.json.decode(response, type=TagLookupResult)

    async def save_cluster_backup(self, request: SaveBackupRequest) -> SaveBackupResponse:
        """Wait for as long as the backup takes. The daemon cancels one that makes no progress."""
        response = await self._post(SAVE_BACKUP_PATH, msgspec.json.encode(request), None)
        return msgspec.json.decode(response, type=SaveBackupResponse)

    async def kill_container(self, id: str) -> None:
        """Kill the container of a task on any node."""
        await self._post(f"/containers/{quote(id, safe='')}/kill", b"", KILL_TIMEOUT)

    async def advance_import(self, record: ComposeImport) -> ImportReport:
        response = await self._post(ADVANCE_IMPORT_PATH, msgspec.json.encode(record), IMPORT_STEP_TIMEOUT)
        return msgspec.json.decode(response, type=ImportReport)

    async def restore_volume(
        self, restore: VolumeRestore, target: Target, report: Callable[[int], Awaitable[None]]
    ) -> None:
        """Have the restore's node replace the volume's data, and `report` the progress in percent."""
        request = {
            "Volume": restore.volume,
            "Target": target.name,
            "Account": target,
            "On": restore.node_id,
            "At": SNAPSHOT_ID_PREFIX + restore.snapshot,
            "SetAside": True,
            "Operation": restore.id,
            "Canceled": restore.canceled,
            "UseReserve": restore.use_reserve,
        }
        is_restored = False
        async with self._open(RESTORE_PATH, msgspec.json.encode(request), None) as response:
            async for line in response.content:
                message = msgspec.json.decode(line)
                if error := message.get("errorDetail"):
                    raise error_from_status(error.get("code", 500), error["message"])
                if progress := message.get("progressDetail"):
                    await report(100 * progress["current"] // progress["total"])
                is_restored = is_restored or message.get("status") == RESTORED_STATUS
        if not is_restored:
            raise Unavailable("lost the connection to the volume's node")

    async def _post(self, path: str, body: bytes, timeout: float | None) -> bytes:
        async with self._open(path, body, timeout) as response:
            return await response.read()

    @asynccontextmanager
    async def _open(self, path: str, body: bytes, timeout: float | None) -> AsyncIterator[aiohttp.ClientResponse]:
        headers = {"Content-Type": "application/json"}
        connector = aiohttp.UnixConnector(str(self._socket))
        try:
            async with (
                create_internal_session(connector, headers=headers) as session,
                asyncio.timeout(timeout),
                await _post_when_listening(session, f"http://node{path}", body) as response,
            ):
                if response.status >= 400:
                    message = msgspec.json.decode(await response.read())["message"]
                    raise error_from_status(
                        response.status, message, field=response.headers.get(ERROR_FIELD_HEADER, "")
                    )
                yield response
        except TimeoutError:
            raise Unavailable("timed out waiting for the manager's local daemon to complete the request") from None
        except (aiohttp.ClientError, OSError) as error:
            reason = str(error) or type(error).__name__
            raise Unavailable(f"cannot connect to the manager's local daemon at {self._socket}: {reason}") from None


async def _post_when_listening(session: aiohttp.ClientSession, url: str, body: bytes) -> aiohttp.ClientResponse:
    deadline = time.monotonic() + STARTUP_TIMEOUT
    while True:
        try:
            return await session.post(url, data=io.BytesIO(body))
        except aiohttp.ClientConnectorError:
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(RETRY_DELAY)
