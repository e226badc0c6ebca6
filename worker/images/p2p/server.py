"""Serves blobs to other nodes, including blobs that are still downloading.

Each blob requires a grant from a manager, so private blobs go only to nodes that the upstream registry has authorized.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from pathlib import Path
from typing import NamedTuple

from aiohttp import web

from common.aio.shielded_thread import run_in_thread_shielded
from common.auth import grants
from common.errors import Forbidden, InvalidArgument, NotFound, Unavailable
from common.identity.tls import PeerIdentity
from worker.images.blobs import BlobStore
from worker.images.p2p.client import (
    BLOBS_PATH,
    DONE_HEADER,
    SCOPE_HEADER,
    STATE_COMPLETE,
    STATE_DOWNLOADING,
    STATE_HEADER,
)
from worker.images.p2p.downloads import ActiveBlobDownloads
from worker.images.p2p.inventory import raw_digest
from worker.images.p2p.partial_blob import SEND_CHUNK_SIZE, PartialBlob
from worker.images.p2p.provenance import BlobProvenance, scoped_digest
from worker.peers.client import GRANT_HEADER
from worker.peers.server import PeerRoute

READ_SIZE = 1 << 20  # bytes per disk read
MAX_CONCURRENT_STREAMS = 256
_BLOB_ROUTE = BLOBS_PATH + "{digest}"
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_RANGE = re.compile(r"bytes=(\d+)-")


class BlobAvailability(NamedTuple):
    """Describes how much of a blob this node has."""

    size: int
    bytes_done: int
    public: bool
    complete: bool


class BlobServer:
    """Serves blobs on the peer port. `grant_key` returns the key with which the managers sign grants for this node."""

    def __init__(
        self,
        blobs: BlobStore,
        downloads: ActiveBlobDownloads,
        provenance: BlobProvenance,
        grant_key: Callable[[], bytes],
    ) -> None:
        self._blobs = blobs
        self._downloads = downloads
        self._provenance = provenance
        self._grant_key = grant_key
        self._active_streams = 0

    def routes(self) -> list[PeerRoute]:
        return [PeerRoute("GET", _BLOB_ROUTE, self._serve_blob), PeerRoute("HEAD", _BLOB_ROUTE, self._serve_blob)]

    async def _serve_blob(self, request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
        digest = request.match_info["digest"]
        if not _DIGEST.fullmatch(digest):
            raise InvalidArgument(f"invalid sha256 digest {digest!r}")
        grant = request.headers.get(GRANT_HEADER, "")
        scope = request.headers.get(SCOPE_HEADER, "")
        authorized = grants.verify_blob_grant(
            self._grant_key(), grant, peer.node_id, raw_digest(scoped_digest(scope, digest)), now=time.time()
        )
        if authorized is None:
            raise Forbidden(f"node {peer.node_id} has no valid grant for blob {digest}", ("node", peer.node_id))
        download = self._find_download(digest, scope)
        blob = self._availability(digest, scope, download)
        if not (blob.public or authorized):
            raise Forbidden(
                f"blob {digest} is private: the requesting node must first be authorized by the blob's registry"
            )
        headers = {
            STATE_HEADER: STATE_COMPLETE if blob.complete else STATE_DOWNLOADING,
            DONE_HEADER: str(blob.bytes_done),
        }
        if request.method == "HEAD":
            return web.Response(headers={**headers, "Content-Length": str(blob.size)})
        start = _range_start(request, blob.size)
        headers["Content-Range"] = f"bytes {start}-{blob.size - 1}/{blob.size}"
        response = web.StreamResponse(status=206, headers=headers)
        response.content_length = blob.size - start
        if self._active_streams >= MAX_CONCURRENT_STREAMS:
            raise Unavailable(f"too many concurrent blob transfers (limit {MAX_CONCURRENT_STREAMS}): try another node")
        self._active_streams += 1
        try:
            await self._send_blob(request, response, digest, download, start)
        finally:
            self._active_streams -= 1
        return response

    async def _send_blob(
        self, request: web.Request, response: web.StreamResponse, digest: str, download: PartialBlob | None, start: int
    ) -> None:
        self._blobs.touch(digest)
        chunks = download.read_from(start) if download is not None else read_file_from(self._blobs.path(digest), start)
        await response.prepare(request)
        try:
            async with aclosing(chunks):
                async for chunk in chunks:
                    view = memoryview(chunk)
                    for offset in range(0, len(view), SEND_CHUNK_SIZE):
                        await response.write(view[offset : offset + SEND_CHUNK_SIZE])
        except ConnectionAbortedError:  # the download was abandoned
            if request.transport is not None:
                request.transport.abort()
            return
        await response.write_eof()

    def _find_download(self, digest: str, scope: str) -> PartialBlob | None:
        download = self._downloads.get(digest)
        # Do not offer a download that is still queued: two nodes could deadlock, each holding the slot that the other needs.
        if download is not None and download.started and download.scope == scope:
            return download
        return None

    def _availability(self, digest: str, scope: str, download: PartialBlob | None) -> BlobAvailability:
        if download is not None:
            return BlobAvailability(download.size, download.bytes_done, download.public, complete=False)
        if scope and not self._provenance.has_blob(scope, digest):
            raise NotFound(f"blob {digest} of repository {scope} not found on this node")
        try:
            size = self._blobs.path(digest).stat().st_size
        except FileNotFoundError:
            raise NotFound(f"blob {digest} not found on this node") from None
        return BlobAvailability(size, size, self._blobs.is_public(digest), complete=True)


async def read_file_from(path: Path, start: int) -> AsyncGenerator[bytes, None]:
    """Yield a file's content from `start`, even if the file is unlinked in the meantime."""
    file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        while data := await run_in_thread_shielded(os.pread, file, READ_SIZE, start):
            start += len(data)
            yield data
    finally:
        os.close(file)


def _range_start(request: web.Request, size: int) -> int:
    text = request.headers.get("Range", "bytes=0-")
    match = _RANGE.fullmatch(text)
    if match is None or int(match[1]) > size:
        raise InvalidArgument(
            f"invalid range {text!r} for a blob of {size} bytes: expected bytes=N- with N at most the size"
        )
    return int(match[1])
