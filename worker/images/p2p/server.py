"""Serves the peer port, where other nodes fetch complete or still downloading blobs, and manager nodes reach task containers
(common/net/tunnel_api.py).

Connections use mutual TLS, and each blob requires a grant from a manager. A removed node therefore loses access immediately, and
private blobs go only to nodes that the upstream registry has authorized.
"""

from __future__ import annotations

import errno
import os
import re
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from socket import has_dualstack_ipv6, socket
from typing import NamedTuple

from aiohttp import web

from common.api import http
from common.api.unauthenticated import close_after_response, serve_tls
from common.auth import grants
from common.errors import Forbidden, InvalidArgument, NotFound, Unauthorized, Unavailable
from common.identity.tls import Peer, Tls, peer_from_request
from common.net import tunnel_api
from worker.images.blobs import BlobStore
from worker.images.p2p.downloads import ActiveDownloads
from worker.images.p2p.locator import BlobLocator, raw_digest
from worker.images.p2p.partial_blob import SEND_CHUNK_SIZE, run_in_thread_shielded
from worker.images.p2p.peers import (
    BLOBS_PATH,
    DONE_HEADER,
    GRANT_HEADER,
    STATE_COMPLETE,
    STATE_DOWNLOADING,
    STATE_HEADER,
)

READ_SIZE = 1 << 20  # bytes per disk read
MAX_CONCURRENT_STREAMS = 256
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_RANGE = re.compile(r"bytes=(\d+)-")


class BlobAvailability(NamedTuple):
    """Describes how much of a blob this node has."""

    size: int
    bytes_done: int
    public: bool
    complete: bool


PeerHandler = Callable[[web.Request, Peer], Awaitable[web.StreamResponse]]


class PeerRoute(NamedTuple):
    """Declares another component's endpoint for cluster nodes only. `handler` receives the calling peer."""

    method: str
    path: str
    handler: PeerHandler


class PeerServer:
    """Serves the peer port. `container_handler` handles authorized requests for containers."""

    def __init__(
        self,
        blobs: BlobStore,
        arrivals: ActiveDownloads,
        line: BlobLocator,
        containers: http.Handler | None = None,
        routes: Sequence[PeerRoute] = (),
    ) -> None:
        self._routes = routes
        self._container_handler = containers
        self._blobs = blobs
        self._downloads = arrivals
        self._locator = line
        self._cluster_id = ""
        self._open_requests: dict[int, tuple[web.Request, str]] = {}  # id(request) → (request, caller's node id)
        self._active_streams = 0
        line.on_removed = self._disconnect_removed

    @asynccontextmanager
    async def serve(self, host: str, port: int, tls: Tls, cluster_id: str) -> AsyncIterator[int]:
        """Listen during the block and yield the actual port, which differs if `port` is in use. Raises OSError."""
        app = http.create_application()
        app.middlewares.insert(0, close_after_response)
        app.router.add_get(BLOBS_PATH + "{digest}", self._serve_blob)
        if self._container_handler is not None:
            app.router.add_get(tunnel_api.TUNNEL_PATH, self._serve_container, allow_head=False)
        for route in self._routes:
            app.router.add_route(route.method, route.path, partial(self._serve_route, route.handler))
        self._cluster_id = cluster_id
        runner = http.create_runner(app, shutdown_timeout=0.5, handler_cancellation=True)
        await runner.setup()
        try:
            listener = _bind_socket(host, port)
            async with serve_tls(runner, listener, tls.server):
                yield int(listener.getsockname()[1])
        finally:
            await http.shutdown_server(runner)

    async def _serve_blob(self, request: web.Request) -> web.StreamResponse:
        digest = request.match_info["digest"]
        if not _DIGEST.fullmatch(digest):
            raise InvalidArgument(f"invalid sha256 digest {digest!r}")
        node_id, authorized = self._authorize_blob(request, digest)
        blob = self._availability(digest)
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
            with self._track_request(request, node_id):
                await self._send_blob(request, response, digest, start)
        finally:
            self._active_streams -= 1
        return response

    async def _serve_container(self, request: web.Request) -> web.StreamResponse:
        peer, grant = self._authenticate_peer(request), request.headers.get(GRANT_HEADER, "")
        granted = grants.is_valid_container_grant(self._locator.grant_key, grant, peer.node_id, now=time.time())
        if peer.role != "manager" or not granted:
            raise Forbidden(
                f"node {peer.node_id} is not allowed to access containers on this node: only managers with a valid grant are",
                ("node", peer.node_id),
            )
        assert self._container_handler is not None
        with self._track_request(request, peer.node_id):
            return await self._container_handler(request)

    async def _serve_route(self, handler: PeerHandler, request: web.Request) -> web.StreamResponse:
        peer = self._authenticate_peer(request)
        with self._track_request(request, peer.node_id):
            return await handler(request, peer)

    async def _send_blob(self, request: web.Request, response: web.StreamResponse, digest: str, start: int) -> None:
        download = self._downloads.get(digest)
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

    def _authenticate_peer(self, request: web.Request) -> Peer:
        """Return the calling node. Raises Unauthorized and Forbidden."""
        peer = peer_from_request(request)
        if peer is None:
            raise Unauthorized("a node certificate is required: this port only accepts cluster nodes")
        if peer.cluster_id != self._cluster_id or peer.node_id in self._locator.removed_nodes:
            raise Forbidden(f"node {peer.node_id} is not a member of this cluster", ("node", peer.node_id))
        return peer

    def _authorize_blob(self, request: web.Request, digest: str) -> tuple[str, bool]:
        """Check the grant, and return the caller's node id and whether it may fetch private content. Raises Unauthorized and Forbidden."""
        peer = self._authenticate_peer(request)
        grant = request.headers.get(GRANT_HEADER, "")
        authorized = grants.verify_grant(
            self._locator.grant_key, grant, peer.node_id, raw_digest(digest), now=time.time()
        )
        if authorized is None:
            raise Forbidden(f"node {peer.node_id} has no valid grant for blob {digest}", ("node", peer.node_id))
        return peer.node_id, authorized

    def _availability(self, digest: str) -> BlobAvailability:
        download = self._downloads.get(digest)
        # Do not offer a download that is still queued: two nodes could deadlock, each holding the slot that the other needs.
        if download is not None and download.started:
            return BlobAvailability(download.size, download.bytes_done, download.public, complete=False)
        try:
            size = self._blobs.path(digest).stat().st_size
        except FileNotFoundError:
            raise NotFound(f"blob {digest} not found on this node") from None
        return BlobAvailability(size, size, self._blobs.is_public(digest), complete=True)

    @contextmanager
    def _track_request(self, request: web.Request, node_id: str) -> Iterator[None]:
        self._open_requests[id(request)] = request, node_id
        try:
            yield
        finally:
            del self._open_requests[id(request)]

    def _disconnect_removed(self, removed: frozenset[str]) -> None:
        """Abort the open requests of nodes that were removed from the cluster."""
        for request, node_id in self._open_requests.values():
            if node_id in removed and request.transport is not None:
                request.transport.abort()


async def read_file_from(path: Path, start: int) -> AsyncGenerator[bytes, None]:
    """Yield a file's content from `start`, even if the file is unlinked in the meantime."""
    file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        while data := await run_in_thread_shielded(os.pread, file, READ_SIZE, start):
            start += len(data)
            yield data
    finally:
        os.close(file)


def _bind_socket(host: str, port: int) -> socket:
    """Bind a socket, falling back to a free port if `port` is in use and to all addresses if `host` is not local. Raises OSError."""
    try:
        return http.listen_tcp(host or ("::" if has_dualstack_ipv6() else "0.0.0.0"), port)
    except OSError as error:
        if error.errno == errno.EADDRINUSE and port:
            return _bind_socket(host, 0)
        if host:
            return _bind_socket("", port)
        raise


def _range_start(request: web.Request, size: int) -> int:
    text = request.headers.get("Range", "bytes=0-")
    match = _RANGE.fullmatch(text)
    if match is None or int(match[1]) > size:
        raise InvalidArgument(
            f"invalid range {text!r} for a blob of {size} bytes: expected bytes=N- with N at most the size"
        )
    return int(match[1])
