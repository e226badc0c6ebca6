"""Sends requests to other nodes' peer ports over mutual TLS. Blob content is untrusted until its digest is verified."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
import msgspec

from common.errors import Unavailable, error_from_status
from common.net.keepalive import keepalive_socket
from common.protocol.wire import BlobSourceReply
from worker.host.http_pool import LazySessionPool
from worker.images.p2p.body import BatchedBodyReader
from worker.images.p2p.partial_blob import BlobStream

BLOBS_PATH = "/shoal/v1/blobs/"
GRANT_HEADER, STATE_HEADER, DONE_HEADER = "Shoal-Grant", "Shoal-State", "Shoal-Done"
STATE_COMPLETE, STATE_DOWNLOADING = "whole", "arriving"  # values of the Shoal-State header
NOT_FOUND_MESSAGE = "page not found"  # a node's response for an unknown endpoint
CONNECT_TIMEOUT = 5.0  # seconds, including the TLS handshake
RESPONSE_TIMEOUT = 10.0  # seconds until the response must start
STALL_TIMEOUT = 3.0  # seconds without data before checking the peer's progress


class PeerClient(LazySessionPool):
    """Pools connections to other nodes. `context` returns the TLS context, or None if this node has no certificate."""

    def __init__(self, context: Callable[[], ssl.SSLContext | None]) -> None:
        super().__init__(_create_session)
        self._ssl_context = context

    @asynccontextmanager
    async def open_blob(
        self, source: BlobSourceReply, digest: str, offset: int
    ) -> AsyncIterator[tuple[BlobStream, bool]]:
        """Yield the blob's stream from `offset`, and whether the peer claims to have all of it. Call inside `use()`."""
        async with asyncio.timeout(RESPONSE_TIMEOUT) as timeout:
            headers = {GRANT_HEADER: source.grant, "Range": f"bytes={offset}-"}
            async with self._request_blob("GET", source, digest, headers) as response:
                if response.status != 206:
                    raise Unavailable(
                        f"failed to fetch blob {digest} from node {source.node_id}: status {response.status}"
                    )
                timeout.reschedule(None)
                complete = response.headers.get(STATE_HEADER) == STATE_COMPLETE
                yield BlobStream(offset, self._read_chunks(response, source, digest, offset)), complete

    async def blob_progress(self, source: BlobSourceReply, digest: str) -> tuple[int, int]:
        """Return (bytes the peer has, total size). Raises Unavailable if the peer does not have the blob."""
        async with (
            asyncio.timeout(RESPONSE_TIMEOUT),
            self._request_blob("HEAD", source, digest, {GRANT_HEADER: source.grant}) as response,
        ):
            if response.status != 200:
                raise Unavailable(f"blob {digest} is not available on node {source.node_id}: status {response.status}")
            return int(response.headers[DONE_HEADER]), int(response.headers["Content-Length"])

    async def _read_chunks(
        self, response: aiohttp.ClientResponse, source: BlobSourceReply, digest: str, position: int
    ) -> AsyncIterator[bytes]:
        """Yield the body. A stall is tolerated while the peer itself is waiting for data; otherwise raise TimeoutError or Unavailable."""
        body, behind = BatchedBodyReader(response), False
        while True:
            try:
                async with asyncio.timeout(STALL_TIMEOUT):
                    chunk = await anext(body, b"")
            except TimeoutError:
                done, _ = await self.blob_progress(source, digest)
                if behind and done > position:
                    raise
                behind = done > position
                continue
            if not chunk:
                return
            position, behind = position + len(chunk), False
            yield chunk

    def _request_blob(
        self, method: str, source: BlobSourceReply, digest: str, headers: dict[str, str]
    ) -> aiohttp.client._RequestContextManager:
        return self.request(method, source.address, f"{BLOBS_PATH}{digest}", headers=headers)

    def request(self, method: str, address: str, path: str, **options: Any) -> aiohttp.client._RequestContextManager:
        """Send a request to the peer port at `address`, passing `options` to aiohttp. Call inside `use()`."""
        context = self._ssl_context()
        if context is None:
            raise Unavailable("this node has no certificate: it is standalone or locked")
        return self.session.request(method, f"https://{address}{path}", ssl=context, allow_redirects=False, **options)

    @asynccontextmanager
    async def checked_request(
        self, method: str, address: str, path: str, **options: Any
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request and yield its response if it succeeded. Raises the peer's error, or Unavailable."""
        if not address:
            raise Unavailable("the node does not accept connections from other nodes")
        async with self.request(method, address, path, **options) as response:
            if response.status >= 400:
                message = _error_message(await response.read())
                if message == NOT_FOUND_MESSAGE:
                    raise Unavailable("the node runs an older version of Shoal: upgrade it first")
                raise error_from_status(response.status, message)
            yield response


def _error_message(body: bytes) -> str:
    try:
        return str(msgspec.json.decode(body)["message"])
    except (ValueError, KeyError, TypeError):
        return "invalid response"


def _create_session() -> aiohttp.ClientSession:
    """Create a session with TCP keepalive: some responses take an hour, so only the kernel can detect that a peer has died."""
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT)
    connector = aiohttp.TCPConnector(socket_factory=keepalive_socket)
    return aiohttp.ClientSession(connector=connector, timeout=timeout, auto_decompress=False, read_bufsize=1 << 20)
