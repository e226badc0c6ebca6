"""The peer port: other nodes of the cluster fetch blobs here, complete ones and those that still arrive. Managers' nodes reach
tasks' containers here, too (common/reach.py).

Mutual TLS, and a manager's grant for each blob: so a node that was removed is out at once, and what its upstream shows only to
some goes only to nodes that proved to be among them.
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

from common import grants, http, reach
from common.errors import Forbidden, InvalidArgument, NotFound, Unauthorized, Unavailable
from common.identity.tls import Peer, Tls, peer_of
from common.unauthenticated import close_after_answer, listening
from worker.images.blobs import Blobs
from worker.sharing.arrivals import Arrivals
from worker.sharing.part import CHUNK, to_its_end
from worker.sharing.peers import ARRIVING, BLOBS, DONE, GRANT, STATE, WHOLE
from worker.sharing.questions import BlobQuestions, raw

READ = 1 << 20  # bytes that are read from the disk at a time
STREAMS = 256  # that are served at once
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_RANGE = re.compile(r"bytes=(\d+)-")


class Offer(NamedTuple):
    """What is here of a blob: `done` of `size` bytes."""

    size: int
    done: int
    public: bool
    whole: bool


Answer = Callable[[web.Request, Peer], Awaitable[web.StreamResponse]]


class PeerRoute(NamedTuple):
    """An endpoint of another part of the daemon, for nodes of this cluster alone. `answer` is told which one asks."""

    method: str
    path: str
    answer: Answer


class Server:
    """`containers` answers who may reach them."""

    def __init__(
        self,
        blobs: Blobs,
        arrivals: Arrivals,
        line: BlobQuestions,
        containers: http.Handler | None = None,
        routes: Sequence[PeerRoute] = (),
    ) -> None:
        self._routes = routes
        self._containers = containers
        self._blobs = blobs
        self._arrivals = arrivals
        self._line = line
        self._cluster_id = ""
        self._open: dict[int, tuple[web.Request, str]] = {}  # by the request's identity, and who sent it
        self._sending = 0  # blobs
        line.on_removed = self._cut

    @asynccontextmanager
    async def serve(self, host: str, port: int, tls: Tls, cluster_id: str) -> AsyncIterator[int]:
        """Listen while the context is open; the port, which is another one where `port` is in use. Raises OSError."""
        app = http.application()
        app.middlewares.insert(0, close_after_answer)
        app.router.add_get(BLOBS + "{digest}", self._blob)
        if self._containers is not None:
            app.router.add_get(reach.PATH, self._reach, allow_head=False)
        for route in self._routes:
            app.router.add_route(route.method, route.path, partial(self._answer, route.answer))
        self._cluster_id = cluster_id
        runner = http.runner(app, shutdown_timeout=0.5, handler_cancellation=True)
        await runner.setup()
        try:
            at = _socket(host, port)
            async with listening(runner, at, tls.server):
                yield int(at.getsockname()[1])
        finally:
            await http.end(runner)

    async def _blob(self, request: web.Request) -> web.StreamResponse:
        digest = request.match_info["digest"]
        if not _DIGEST.fullmatch(digest):
            raise InvalidArgument(f"{digest!r} is no sha256 digest")
        asker, proved = self._admit(request, digest)
        offer = self._offer(digest)
        if not (offer.public or proved):
            raise Forbidden(f"blob {digest} is private: this node must first prove to its registry that it may have it")
        headers = {STATE: WHOLE if offer.whole else ARRIVING, DONE: str(offer.done)}
        if request.method == "HEAD":
            return web.Response(headers={**headers, "Content-Length": str(offer.size)})
        start = _start(request, offer.size)
        headers["Content-Range"] = f"bytes {start}-{offer.size - 1}/{offer.size}"
        response = web.StreamResponse(status=206, headers=headers)
        response.content_length = offer.size - start
        if self._sending >= STREAMS:
            raise Unavailable(f"this node serves {STREAMS} blobs already: ask another one")
        self._sending += 1
        try:
            with self._listed(request, asker):
                await self._send(request, response, digest, start)
        finally:
            self._sending -= 1
        return response

    async def _reach(self, request: web.Request) -> web.StreamResponse:
        peer, grant = self._member(request), request.headers.get(GRANT, "")
        granted = grants.reaches_containers(self._line.grant_key, grant, peer.node_id, now=time.time())
        if peer.role != "manager" or not granted:
            raise Forbidden(
                f"node {peer.node_id} cannot reach containers here: only managers can", ("node", peer.node_id)
            )
        assert self._containers is not None
        with self._listed(request, peer.node_id):
            return await self._containers(request)

    async def _answer(self, answer: Answer, request: web.Request) -> web.StreamResponse:
        peer = self._member(request)
        with self._listed(request, peer.node_id):
            return await answer(request, peer)

    async def _send(self, request: web.Request, response: web.StreamResponse, digest: str, start: int) -> None:
        part = self._arrivals.get(digest)
        self._blobs.used(digest)
        chunks = part.follow(start) if part is not None else read(self._blobs.path(digest), start)
        await response.prepare(request)
        try:
            async with aclosing(chunks):
                async for chunk in chunks:
                    view = memoryview(chunk)
                    for at in range(0, len(view), CHUNK):
                        await response.write(view[at : at + CHUNK])
        except ConnectionAbortedError:  # it arrives here no more
            if request.transport is not None:
                request.transport.abort()
            return
        await response.write_eof()

    def _member(self, request: web.Request) -> Peer:
        """Who asks. Raises Unauthorized, Forbidden."""
        peer = peer_of(request)
        if peer is None:
            raise Unauthorized("a node's certificate is needed here: this port is for the nodes of the cluster")
        if peer.cluster_id != self._cluster_id or peer.node_id in self._line.removed:
            raise Forbidden(f"node {peer.node_id} is not in this cluster", ("node", peer.node_id))
        return peer

    def _admit(self, request: web.Request, digest: str) -> tuple[str, bool]:
        """Who asks, and whether it may have private content. Raises Unauthorized, Forbidden."""
        peer = self._member(request)
        grant = request.headers.get(GRANT, "")
        proved = grants.check(self._line.grant_key, grant, peer.node_id, raw(digest), now=time.time())
        if proved is None:
            raise Forbidden(
                f"no manager has allowed node {peer.node_id} to have the blob {digest}", ("node", peer.node_id)
            )
        return peer.node_id, proved

    def _offer(self, digest: str) -> Offer:
        part = self._arrivals.get(digest)
        # One that waits for its turn is not offered: who waited for it might hold the turn of what this node waits for.
        if part is not None and part.sought:
            return Offer(part.size, part.done, part.public, whole=False)
        try:
            size = self._blobs.path(digest).stat().st_size
        except FileNotFoundError:
            raise NotFound(f"blob {digest} is not on this node") from None
        return Offer(size, size, self._blobs.is_public(digest), whole=True)

    @contextmanager
    def _listed(self, request: web.Request, asker: str) -> Iterator[None]:
        self._open[id(request)] = request, asker
        try:
            yield
        finally:
            del self._open[id(request)]

    def _cut(self, removed: frozenset[str]) -> None:
        """Nodes that left the cluster get nothing more of what they have open."""
        for request, asker in self._open.values():
            if asker in removed and request.transport is not None:
                request.transport.abort()


async def read(path: Path, start: int) -> AsyncGenerator[bytes, None]:
    """The content of a file from `start` on, also where it loses its name meanwhile."""
    file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        while data := await to_its_end(os.pread, file, READ, start):
            start += len(data)
            yield data
    finally:
        os.close(file)


def _socket(host: str, port: int) -> socket:
    """Where the port is taken, on another one; where `host` is no address of this machine, on all of them. Raises OSError."""
    try:
        return http.listen(host or ("::" if has_dualstack_ipv6() else "0.0.0.0"), port)
    except OSError as error:
        if error.errno == errno.EADDRINUSE and port:
            return _socket(host, 0)
        if host:
            return _socket("", port)
        raise


def _start(request: web.Request, size: int) -> int:
    """The first byte that is wanted. Raises InvalidArgument."""
    text = request.headers.get("Range", "bytes=0-")
    found = _RANGE.fullmatch(text)
    if found is None or int(found[1]) > size:
        raise InvalidArgument(f"the range {text!r} cannot be given of {size} bytes: only bytes=N- can")
    return int(found[1])
