"""Calls the daemon on the manager's own node, which makes requests to git servers, registries and backup targets on its behalf."""

from __future__ import annotations

import asyncio
import io
import time
from pathlib import Path
from urllib.parse import quote

import aiohttp
import msgspec

from common.api.parse import parse_base64_json_header
from common.errors import Unavailable, error_from_status
from common.net.internal_http import create_internal_session
from common.protocol.cluster_recovery import SAVE_BACKUP_PATH, SaveBackupRequest, SaveBackupResponse
from common.protocol.gitops_api import REPOSITORY_PATH, FetchGitProjectRequest, FetchGitProjectResponse

FETCH_TIMEOUT = 1800.0  # seconds
BACKUP_TIMEOUT = 6 * 3600.0  # seconds; the first backup uploads all images
LOGIN_TIMEOUT = 60.0  # seconds
KILL_TIMEOUT = 15.0  # seconds
STARTUP_TIMEOUT = 30.0  # seconds to wait for the daemon to start listening
RETRY_DELAY = 1.0


class LocalDaemonClient:
    """Calls the daemon at `socket`. Re-raises the daemon's errors, and raises Unavailable if it does not respond."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket

    async def fetch_project(self, request: FetchGitProjectRequest) -> FetchGitProjectResponse:
        return msgspec.json.decode(
            await self._post(REPOSITORY_PATH, msgspec.json.encode(request), FETCH_TIMEOUT), type=FetchGitProjectResponse
        )

    async def log_in(self, header: str) -> str:
        """Verify X-Registry-Auth credentials with their registry. Return the identity token that it issues, or "". Raises Unauthorized."""
        response = await self._post(
            "/auth", msgspec.json.encode(parse_base64_json_header(header, dict[str, str])), LOGIN_TIMEOUT
        )
        return str(msgspec.json.decode(response, type=dict[str, str]).get("IdentityToken", ""))

    async def save_cluster_backup(self, request: SaveBackupRequest) -> SaveBackupResponse:
        response = await self._post(SAVE_BACKUP_PATH, msgspec.json.encode(request), BACKUP_TIMEOUT)
        return msgspec.json.decode(response, type=SaveBackupResponse)

    async def kill_container(self, id: str) -> None:
        """Kill the container of a task on any node."""
        await self._post(f"/containers/{quote(id, safe='')}/kill", b"", KILL_TIMEOUT)

    async def _post(self, path: str, body: bytes, timeout: float) -> bytes:
        headers = {"Content-Type": "application/json"}
        connector = aiohttp.UnixConnector(str(self._socket))
        try:
            async with create_internal_session(connector, headers=headers) as session, asyncio.timeout(timeout):
                status, data = await _post_when_listening(session, f"http://node{path}", body)
        except (aiohttp.ClientError, OSError) as error:
            reason = str(error) or type(error).__name__
            raise Unavailable(f"cannot connect to the manager's local daemon at {self._socket}: {reason}") from None
        if status >= 400:
            raise error_from_status(status, msgspec.json.decode(data)["message"])
        return data


async def _post_when_listening(session: aiohttp.ClientSession, url: str, body: bytes) -> tuple[int, bytes]:
    deadline = time.monotonic() + STARTUP_TIMEOUT
    while True:
        try:
            async with session.post(url, data=io.BytesIO(body)) as response:
                return response.status, await response.read()
        except aiohttp.ClientConnectorError:
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(RETRY_DELAY)
