"""Fetches blobs from other nodes. Their content is untrusted until its digest is verified."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp

from common.errors import Unavailable
from common.protocol.wire import BlobSourceReply
from worker.images.p2p.body import BatchedBodyReader
from worker.images.p2p.partial_blob import BlobStream
from worker.peers.client import GRANT_HEADER, PeerClient

BLOBS_PATH = "/shoal/v1/blobs/"
STATE_HEADER, DONE_HEADER = "Shoal-State", "Shoal-Done"
SCOPE_HEADER = "Shoal-Scope"  # the repository that the blob must belong to
STATE_COMPLETE, STATE_DOWNLOADING = "whole", "arriving"  # values of the Shoal-State header
RESPONSE_TIMEOUT = 10.0  # seconds until the response must start
STALL_TIMEOUT = 3.0  # seconds without data before checking the peer's progress


@asynccontextmanager
async def open_blob(
    peers: PeerClient, source: BlobSourceReply, digest: str, offset: int, scope: str = ""
) -> AsyncIterator[tuple[BlobStream, bool]]:
    """Yield the stream from `offset`, and whether the peer claims to have the whole blob. Call in `peers.keep_open()`."""
    async with asyncio.timeout(RESPONSE_TIMEOUT) as timeout:
        headers = {GRANT_HEADER: source.grant, SCOPE_HEADER: scope, "Range": f"bytes={offset}-"}
        async with _request_blob(peers, "GET", source, digest, headers) as response:
            if response.status != 206:
                raise Unavailable(f"failed to fetch blob {digest} from node {source.node_id}: status {response.status}")
            timeout.reschedule(None)
            complete = response.headers.get(STATE_HEADER) == STATE_COMPLETE
            yield BlobStream(offset, _read_chunks(peers, response, source, digest, offset, scope)), complete


async def query_blob_progress(
    peers: PeerClient, source: BlobSourceReply, digest: str, scope: str = ""
) -> tuple[int, int]:
    """Return (bytes the peer has, total size). Raises Unavailable if the peer does not have the blob."""
    async with (
        asyncio.timeout(RESPONSE_TIMEOUT),
        _request_blob(peers, "HEAD", source, digest, {GRANT_HEADER: source.grant, SCOPE_HEADER: scope}) as response,
    ):
        if response.status != 200:
            raise Unavailable(f"blob {digest} is not available on node {source.node_id}: status {response.status}")
        return int(response.headers[DONE_HEADER]), int(response.headers["Content-Length"])


async def _read_chunks(
    peers: PeerClient, response: aiohttp.ClientResponse, source: BlobSourceReply, digest: str, position: int, scope: str
) -> AsyncIterator[bytes]:
    """Yield the body. A stall is tolerated while the peer itself is waiting for data; otherwise raise TimeoutError or Unavailable."""
    body, behind = BatchedBodyReader(response), False
    while True:
        try:
            async with asyncio.timeout(STALL_TIMEOUT):
                chunk = await anext(body, b"")
        except TimeoutError:
            done, _ = await query_blob_progress(peers, source, digest, scope)
            if behind and done > position:
                raise
            behind = done > position
            continue
        if not chunk:
            return
        position, behind = position + len(chunk), False
        yield chunk


def _request_blob(
    peers: PeerClient, method: str, source: BlobSourceReply, digest: str, headers: dict[str, str]
) -> aiohttp.client._RequestContextManager:
    return peers.request(method, source.address, f"{BLOBS_PATH}{digest}", headers=headers)
