"""The way of one run of restic to a repository that nodes of the cluster keep: a server of its REST protocol on the loopback.

What restic writes goes to all these nodes at once, and it finds what any of them has. A node that fails gets nothing more in this run: it
would have lists of what it has not. It gets all of it later (care.py).
"""

from __future__ import annotations

import asyncio
import hmac
import secrets
from base64 import b64encode
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import aiohttp
from aiohttp import web

from common import http
from common.errors import Forbidden, NotFound, ShoalError, Unauthorized, Unavailable, leaf_exceptions
from common.model import Target
from common.reasons import describe_request_error
from worker.backups.depot import FILE_ROUTE, LIST_ROUTE, LOCKS
from worker.backups.remote import REPO_ERRORS, RepoClient
from worker.sharing.peers import PeerClient

_REST_V2_CONTENT_TYPE = "application/vnd.x.restic.rest.v2"
_FORWARDED_HEADERS = "Content-Length", "Content-Range"
_MAX_BUFFERED_CHUNKS = 4  # pieces that may wait for a node before the others wait, too
_USER = "shoal"


class ResticProxy:
    """`behind`: why a node gets nothing more. `failure`: why restic cannot go on; `stop` is called then."""

    def __init__(self, peers: PeerClient, target: Target) -> None:
        self.failed_nodes: dict[RepoClient, Exception] = {}
        self.failure: ShoalError | None = None
        self.stop_restic: Callable[[], None] = lambda: None
        self._peers = peers
        self._remotes = [RepoClient(peers, place, target.name) for place in target.places]
        self._lock_files: set[tuple[RepoClient, str]] = set()  # of this run, and where they are
        self._password = secrets.token_urlsafe(24)

    @asynccontextmanager
    async def serve(self) -> AsyncIterator[str]:
        """The repository's address for restic, while the block runs."""
        app = http.create_application()
        app.middlewares.append(self._authenticate)
        app.router.add_post("/", _handle_create)
        app.router.add_get("/" + LIST_ROUTE, self._handle_list)
        app.router.add_get("/" + FILE_ROUTE, self._handle_download)  # and HEAD
        app.router.add_post("/" + FILE_ROUTE, self._handle_upload)
        app.router.add_delete("/" + FILE_ROUTE, self._handle_delete)
        runner = http.create_runner(app, shutdown_timeout=0.1, handler_cancellation=True)
        async with self._peers.use():
            await runner.setup()
            try:
                at = http.listen_tcp("127.0.0.1", 0)
                await web.SockSite(runner, at).start()
                yield f"rest:http://{_USER}:{self._password}@127.0.0.1:{at.getsockname()[1]}/"
            finally:
                await http.shutdown_server(runner)
                for remote, file in self._lock_files:  # restic was killed, or the node is full
                    with suppress(*REPO_ERRORS):
                        await remote.remove(file)

    @web.middleware
    async def _authenticate(self, request: web.Request, handler: http.Handler) -> web.StreamResponse:
        """Other users of this machine reach the loopback, too."""
        wanted = b"Basic " + b64encode(f"{_USER}:{self._password}".encode())
        if not hmac.compare_digest(request.headers.get("Authorization", "").encode(), wanted):
            raise Unauthorized("this address is for one run of restic")
        return await handler(request)

    def _require_available_nodes(self) -> list[RepoClient]:
        """Raises what keeps the last one away where none is left."""
        found = [remote for remote in self._remotes if remote not in self.failed_nodes]
        if not found:
            last = [*self.failed_nodes.values()][-1:]
            kind = type(last[0]) if last and isinstance(last[0], ShoalError) else Unavailable
            raise self._abort(
                kind(
                    f"no node can keep backups: {describe_node_errors(self.failed_nodes) or 'all of them have left the cluster'}"
                )
            )
        return found

    def _exclude_node(self, remote: RepoClient, error: Exception) -> None:
        self.failed_nodes.setdefault(remote, error)

    def _abort(self, error: ShoalError) -> ShoalError:
        if self.failure is None:
            self.failure = error
            self.stop_restic()
        return error

    async def _handle_list(self, request: web.Request) -> web.Response:
        """Of all that any node has."""
        found: dict[str, int] = {}
        for remote in self._require_available_nodes():
            try:
                found |= {one.name: one.size for one in await remote.list(request.match_info["kind"])}
            except REPO_ERRORS as error:
                self._exclude_node(remote, error)
        self._require_available_nodes()
        answer = http.json_response([{"name": name, "size": size} for name, size in found.items()])
        answer.content_type = _REST_V2_CONTENT_TYPE
        return answer

    async def _handle_download(self, request: web.Request) -> web.StreamResponse:
        async with AsyncExitStack() as stack:
            remote, answer = await self._open_on_any_node(request, stack)
            headers = {name: answer.headers[name] for name in _FORWARDED_HEADERS if name in answer.headers}
            response = web.StreamResponse(status=answer.status, headers=headers)
            await response.prepare(request)
            while chunk := await self._read_chunk(remote, answer):
                await response.write(chunk)
            await response.write_eof()
            return response

    async def _read_chunk(self, remote: RepoClient, answer: aiohttp.ClientResponse) -> bytes:
        """restic asks again where an answer was cut: another node then gives it."""
        try:
            return await answer.content.readany()
        except REPO_ERRORS as error:
            self._exclude_node(remote, error)
            raise Unavailable(
                f"the connection to node {remote.node.host} has ended: {describe_request_error(error)}"
            ) from None

    async def _open_on_any_node(
        self, request: web.Request, stack: AsyncExitStack
    ) -> tuple[RepoClient, aiohttp.ClientResponse]:
        """The answer of the first node that has the file. Raises NotFound where surely none has it."""
        file = request.match_info["file"]
        headers = {"Range": request.headers["Range"]} if "Range" in request.headers else {}
        for remote in self._require_available_nodes():
            try:
                return remote, await stack.enter_async_context(remote.open(request.method, file, headers))
            except NotFound:
                continue
            except REPO_ERRORS as error:
                self._exclude_node(remote, error)
        if self.failed_nodes and not file.startswith(LOCKS):
            raise self._abort(
                Unavailable(
                    f"a part of the backups is on a node that is away: {describe_node_errors(self.failed_nodes)}"
                )
            )
        raise NotFound(f"no node has {file}")

    async def _handle_upload(self, request: web.Request) -> web.Response:
        """To all nodes that are there."""
        file, size = request.match_info["file"], request.content_length or 0
        branches = [(remote, _UploadBuffer()) for remote in self._require_available_nodes()]
        try:
            async with asyncio.TaskGroup() as group:
                for remote, branch in branches:
                    group.create_task(self._upload_to_node(remote, file, size, branch))
                async for chunk in request.content.iter_any():
                    for _, branch in branches:
                        await branch.add(chunk)
                for _, branch in branches:
                    await branch.add(b"")
        except BaseExceptionGroup as errors:  # restic has gone
            raise next(leaf_exceptions(errors)) from None
        self._require_available_nodes()
        return http.empty_response(200)

    async def _upload_to_node(self, remote: RepoClient, file: str, size: int, branch: _UploadBuffer) -> None:
        try:
            await remote.put(file, size, branch.chunks())
            if file.startswith(LOCKS):
                self._lock_files.add((remote, file))
        except REPO_ERRORS as error:
            self._exclude_node(remote, error)
        finally:
            branch.close()

    async def _handle_delete(self, request: web.Request) -> web.Response:
        """But for locks, only while all nodes are there: what one still had would come back."""
        file = request.match_info["file"]
        self._check_removal(file)
        for remote in [remote for remote in self._remotes if remote not in self.failed_nodes]:
            try:
                await remote.remove(file)
                self._lock_files.discard((remote, file))
            except NotFound:
                continue
            except Forbidden as error:
                raise self._abort(error) from None
            except REPO_ERRORS as error:
                self._exclude_node(remote, error)
        self._check_removal(file)
        return http.empty_response(200)

    def _check_removal(self, file: str) -> None:
        if self.failed_nodes and not file.startswith(LOCKS):
            raise self._abort(
                Unavailable(f"old backups stay while a node is away: {describe_node_errors(self.failed_nodes)}")
            )


class _UploadBuffer:
    """A file on its way to one node, which may end before the file does."""

    def __init__(self) -> None:
        self._queue: asyncio.Queue[bytes] = asyncio.Queue(_MAX_BUFFERED_CHUNKS)
        self._closed = False

    async def add(self, chunk: bytes) -> None:
        if not self._closed:
            await self._queue.put(chunk)

    async def chunks(self) -> AsyncIterator[bytes]:
        while chunk := await self._queue.get():
            yield chunk

    def close(self) -> None:
        """Who waits to add something goes on."""
        self._closed = True
        while not self._queue.empty():
            self._queue.get_nowait()


async def _handle_create(_: web.Request) -> web.Response:
    """Nodes make folders with the first file."""
    return http.empty_response(200)


def describe_node_errors(behind: Mapping[RepoClient, Exception]) -> str:
    return "; ".join(f"{remote.node.host} ({describe_request_error(error)})" for remote, error in behind.items())
