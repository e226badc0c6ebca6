"""Accesses the restic repositories that nodes host (worker/storage/backups/repo_store.py) through their peer ports."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager

import aiohttp
import msgspec

from common.errors import ShoalError, Unavailable
from common.net.tunnel_api import NodeLocation
from worker.peers.client import CONNECT_TIMEOUT, PeerClient
from worker.storage.backups.repo_store import REPOSITORIES_PATH, SYNC_ROUTE, BackupRepoFile

REPO_ERRORS = (aiohttp.ClientError, TimeoutError, OSError, ShoalError)
_RESPONSE_TIMEOUT = 30.0  # seconds for a node to respond or accept the next chunk
_FILE_WRITE_TIMEOUT = 300.0  # seconds for a node to write a whole file to disk
_IDLE_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT, sock_read=_RESPONSE_TIMEOUT)


class BackupRepoClient:
    """Accesses a target's repository on `node`. Use it inside `peers.keep_open()`. All methods may raise REPO_ERRORS."""

    def __init__(self, peers: PeerClient, node: NodeLocation, target: str) -> None:
        self.node = node
        self._peers = peers
        self._path = f"{REPOSITORIES_PATH}{target}/"

    async def list(self, kind: str) -> list[BackupRepoFile]:
        async with self.request_file("GET", f"{kind}/") as response:
            try:
                return msgspec.json.decode(await response.read(), type=list[BackupRepoFile])
            except msgspec.MsgspecError as error:
                raise Unavailable(f"invalid response: {error}") from None

    def request_file(
        self, method: str, file: str, headers: dict[str, str] | None = None
    ) -> AbstractAsyncContextManager[aiohttp.ClientResponse]:
        return self._request(method, file, headers=headers, timeout=_IDLE_TIMEOUT)

    async def put(self, file: str, size: int, chunks: AsyncIterator[bytes]) -> None:
        """Upload a file, and return once it is on the node's disk."""
        async with asyncio.timeout(_RESPONSE_TIMEOUT) as deadline:
            headers = {"Content-Length": str(size)}
            async with self._request("POST", file, data=_with_chunk_timeout(chunks, deadline), headers=headers):
                pass

    async def remove(self, file: str) -> None:
        async with self.request_file("DELETE", file):
            pass

    async def request_sync(self) -> None:
        async with self.request_file("POST", SYNC_ROUTE):
            pass

    def _request(
        self, method: str, file: str, **options: object
    ) -> AbstractAsyncContextManager[aiohttp.ClientResponse]:
        return self._peers.checked_request(method, self.node.address, self._path + file, **options)


async def _with_chunk_timeout(chunks: AsyncIterator[bytes], deadline: asyncio.Timeout) -> AsyncIterator[bytes]:
    """Yield the chunks with a timeout for each. Time spent waiting for the source does not count against the receiving node."""
    clock = asyncio.get_running_loop().time
    deadline.reschedule(None)
    async for chunk in chunks:
        deadline.reschedule(clock() + _RESPONSE_TIMEOUT)
        yield chunk
        deadline.reschedule(None)
    deadline.reschedule(clock() + _FILE_WRITE_TIMEOUT)
