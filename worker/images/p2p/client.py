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
# If a node changes its source while a request to it is in flight, both can wait for each other.
MAX_STALLS = 10  # in a row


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
    """Yield the body. Raises TimeoutError or Unavailable if it stalls, but later if the peer itself is waiting for data."""
    body = BatchedBodyReader(response)
    behind = False
    stalls = 0
    while True:
        try:
            async with asyncio.timeout(STALL_TIMEOUT):
                chunk = await anext(body, b"")
        except TimeoutError:
            done, _ = await query_blob_progress(peers, source, digest, scope)
            stalls += 1
            if stalls >= MAX_STALLS or (behind and done > position):
                raise
            behind = done > position
            continue
        if not chunk:
            return
        position += len(chunk)
        behind = False
        stalls = 0
        yield chunk


def _request_blob(
    peers: PeerClient, method: str, source: BlobSourceReply, digest: str, headers: dict[str, str]
) -> aiohttp.client._RequestContextManager:
    return peers.request(method, source.address, f"{BLOBS_PATH}{digest}", headers=headers)
