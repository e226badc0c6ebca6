"""Proxies one restic run to a cluster-hosted repository, by serving restic's REST protocol on the loopback interface.

Writes go to all hosting nodes concurrently, and reads use any node that has the file. A node that fails is excluded for the rest
of the run, so that it never stores an index of data that it lacks. BackupRepoSync (worker/storage/backups/repo_sync.py) repairs it later.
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

from common.api import http
from common.errors import Forbidden, NotFound, ShoalError, Unauthorized, Unavailable, leaf_exceptions
from common.model import Target
from common.net.error_messages import describe_request_error
from worker.peers.client import PeerClient
from worker.storage.backups.repo_client import REPO_ERRORS, BackupRepoClient
from worker.storage.backups.repo_store import FILE_ROUTE, LIST_ROUTE, LOCKS, BackupRepoFile

_REST_V2_CONTENT_TYPE = "application/vnd.x.restic.rest.v2"
_FORWARDED_HEADERS = "Content-Length", "Content-Range"
_MAX_BUFFERED_CHUNKS = 4  # per node; a full buffer slows the upload to all nodes
_USER = "shoal"


class ResticProxy:
    """Serves one restic run.

    `failed_nodes` holds each excluded node's error. On a fatal error, `failure` is set and `stop_restic` is called.
    """

    def __init__(self, peers: PeerClient, target: Target, stop_restic: Callable[[], None]) -> None:
        self.failed_nodes: dict[BackupRepoClient, Exception] = {}
        self.failure: ShoalError | None = None
        self._stop_restic = stop_restic
        self._peers = peers
        self._remotes = [BackupRepoClient(peers, node, target.name) for node in target.nodes]
        self._lock_files: set[tuple[BackupRepoClient, str]] = set()  # lock files that this run created, per node
        self._listed_locks: dict[str, bytes] = {}  # contents, by path
        self._password = secrets.token_urlsafe(24)

    @asynccontextmanager
    async def serve(self) -> AsyncIterator[str]:
        """Serve while the block runs, and yield the repository URL for restic."""
        app = http.create_http_application()
        app.middlewares.append(self._authenticate)
        app.router.add_post("/", _handle_create)
        app.router.add_get("/" + LIST_ROUTE, self._handle_list)
        app.router.add_get("/" + FILE_ROUTE, self._handle_download)  # and HEAD
        app.router.add_post("/" + FILE_ROUTE, self._handle_upload)
        app.router.add_delete("/" + FILE_ROUTE, self._handle_delete)
        runner = http.create_http_runner(app, shutdown_timeout=0.1, handler_cancellation=True)
        async with self._peers.keep_open():
            await runner.setup()
            try:
                listener = http.listen_tcp("127.0.0.1", 0)
                await web.SockSite(runner, listener).start()
                yield f"rest:http://{_USER}:{self._password}@127.0.0.1:{listener.getsockname()[1]}/"
            finally:
                await http.shutdown_server(runner)
                for remote, file in self._lock_files:  # left over if restic was killed or a node was excluded
                    with suppress(*REPO_ERRORS):
                        await remote.remove(file)

    @web.middleware
    async def _authenticate(self, request: web.Request, handler: http.Handler) -> web.StreamResponse:
        """Require this run's password, because other local users can also reach the loopback interface."""
        expected = b"Basic " + b64encode(f"{_USER}:{self._password}".encode())
        if not hmac.compare_digest(request.headers.get("Authorization", "").encode(), expected):
            raise Unauthorized("invalid credentials for the restic proxy")
        return await handler(request)

    def _require_available_nodes(self) -> list[BackupRepoClient]:
        """Return the nodes that have not failed. If none is left, abort the run with the type of the last error."""
        available = [remote for remote in self._remotes if remote not in self.failed_nodes]
        if not available:
            last = [*self.failed_nodes.values()][-1:]
            kind = type(last[0]) if last and isinstance(last[0], ShoalError) else Unavailable
            raise self._abort(
                kind(
                    "no node of the backup target is available: "
                    f"{describe_node_errors(self.failed_nodes) or 'all of them have left the cluster'}"
                )
            )
        return available

    def _exclude_node(self, remote: BackupRepoClient, error: Exception) -> None:
        self.failed_nodes.setdefault(remote, error)

    def _abort(self, error: ShoalError) -> ShoalError:
        if self.failure is None:
            self.failure = error
            self._stop_restic()
        return error

    async def _handle_list(self, request: web.Request) -> web.Response:
        """List the union of the files on all available nodes."""
        kind = request.match_info["kind"]
        sizes: dict[str, int] = {}
        for remote in self._require_available_nodes():
            try:
                files = await (self._load_locks(remote) if kind == LOCKS else remote.list(kind))
                sizes |= {file.name: file.size for file in files}
            except REPO_ERRORS as error:
                self._exclude_node(remote, error)
        self._require_available_nodes()
        response = http.json_response([{"name": name, "size": size} for name, size in sizes.items()])
        response.content_type = _REST_V2_CONTENT_TYPE
        return response

    async def _load_locks(self, remote: BackupRepoClient) -> list[BackupRepoFile]:
        """List the locks and keep their contents. restic would retry for a minute to read one that is released meanwhile."""
        locks = []
        for lock in await remote.list(LOCKS):
            path = f"{LOCKS}/{lock.name}"
            with suppress(NotFound):
                async with remote.request_file("GET", path) as response:
                    self._listed_locks[path] = await response.read()
                locks.append(lock)
        return locks

    async def _handle_download(self, request: web.Request) -> web.StreamResponse:
        if lock := self._listed_locks.get(request.match_info["file"]):
            return web.Response(body=lock)  # restic reads locks whole

        async with AsyncExitStack() as stack:
            remote, upstream = await self._open_on_any_node(request, stack)
            headers = {name: upstream.headers[name] for name in _FORWARDED_HEADERS if name in upstream.headers}
            response = web.StreamResponse(status=upstream.status, headers=headers)
            await response.prepare(request)
            while chunk := await self._read_chunk(remote, upstream):
                await response.write(chunk)
            await response.write_eof()
            return response

    async def _read_chunk(self, remote: BackupRepoClient, response: aiohttp.ClientResponse) -> bytes:
        """Read the next chunk. If the node fails, restic retries the truncated request and another node serves it."""
        try:
            return await response.content.readany()
        except REPO_ERRORS as error:
            self._exclude_node(remote, error)
            raise Unavailable(
                f"lost the connection to node {remote.node.host}: {describe_request_error(error)}"
            ) from None

    async def _open_on_any_node(
        self, request: web.Request, stack: AsyncExitStack
    ) -> tuple[BackupRepoClient, aiohttp.ClientResponse]:
        """Return the response of the first node with the file. Raises NotFound, or Unavailable if a failed node may have it."""
        file = request.match_info["file"]
        headers = {"Range": request.headers["Range"]} if "Range" in request.headers else {}
        for remote in self._require_available_nodes():
            try:
                return remote, await stack.enter_async_context(remote.request_file(request.method, file, headers))
            except NotFound:
                continue
            except REPO_ERRORS as error:
                self._exclude_node(remote, error)
        if self.failed_nodes and not file.startswith(LOCKS):
            raise self._abort(
                Unavailable(
                    f"required backup data may be on an unavailable node: {describe_node_errors(self.failed_nodes)}"
                )
            )
        raise NotFound(f"file {file} does not exist on any node")

    async def _handle_upload(self, request: web.Request) -> web.Response:
        file, size = request.match_info["file"], request.content_length or 0
        uploads = [(remote, _UploadBuffer()) for remote in self._require_available_nodes()]
        try:
            async with asyncio.TaskGroup() as group:
                for remote, buffer in uploads:
                    group.create_task(self._upload_to_node(remote, file, size, buffer))
                async for chunk in request.content.iter_any():
                    for _, buffer in uploads:
                        await buffer.add(chunk)
                for _, buffer in uploads:
                    await buffer.add(b"")
        except BaseExceptionGroup as errors:  # restic disconnected
            raise next(leaf_exceptions(errors)) from None
        self._require_available_nodes()
        return http.empty_response(200)

    async def _upload_to_node(self, remote: BackupRepoClient, file: str, size: int, buffer: _UploadBuffer) -> None:
        try:
            await remote.put(file, size, buffer.chunks())
            if file.startswith(LOCKS):
                self._lock_files.add((remote, file))
        except REPO_ERRORS as error:
            self._exclude_node(remote, error)
        finally:
            buffer.close()

    async def _handle_delete(self, request: web.Request) -> web.Response:
        """Delete a file. Except for locks, this requires all nodes to be available, or the file would be copied back later."""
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
                Unavailable(
                    f"cannot delete old backups while a node is unavailable: {describe_node_errors(self.failed_nodes)}"
                )
            )


class _UploadBuffer:
    """Buffers an upload for one node. Chunks are dropped once that node's transfer has ended."""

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
        """Discard the buffered chunks, which unblocks a waiting producer."""
        self._closed = True
        while not self._queue.empty():
            self._queue.get_nowait()


async def _handle_create(_: web.Request) -> web.Response:
    """Acknowledge repository creation. The nodes create the directories when the first file arrives."""
    return http.empty_response(200)


def describe_node_errors(errors: Mapping[BackupRepoClient, Exception]) -> str:
    return "; ".join(f"{remote.node.host} ({describe_request_error(error)})" for remote, error in errors.items())
