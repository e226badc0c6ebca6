"""Forwards container requests from this manager node to the container's node, if the container is not local.

If the endpoint cannot be tunneled, the request fails with an error that names the container's node.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec
from aiohttp import web

from common.api.http import Handler, has_response_started, interrupt_on_disconnect, json_response
from common.auth import caller
from common.auth.caller import VIEW
from common.auth.route_policy import DUPLEX, TUNNEL, has_route_flag
from common.errors import NotFound, Unavailable
from common.net.tunnel_api import LOCATE_PATH, ContainerLocation, NodeLocation
from common.reasons import ErrorCode
from worker.api.access.deploy_access import forbid_privileged_container
from worker.api.http import HijackedConnection, route_name, take_over_connection
from worker.api.transport.tunnel_stream import CHUNK_SIZE, TunnelStream, abort_on_disconnect, relay_streams
from worker.api.tunnel.listing import find_standalone_container
from worker.api.tunnel.pool import NodeTunnelPool, TunnelNotServed
from worker.membership.membership import NodeMembership

# returns the manager's JSON for a path, or a default if this node has no manager
ManagerQuery = Callable[..., Awaitable[Any]]
# receives each request before it is forwarded, with the container's ID and name
ForwardObserver = Callable[[web.Request, str, str], Awaitable[None]]
MAX_CACHED_EXECS = 10_000  # the oldest are evicted
MAX_CUT_EXECS = 1000
EXEC_CACHE_TTL, CONTAINER_CACHE_TTL = 60.0, 1.0  # seconds
_EXEC_ID_PATTERN = re.compile(rb'"Id":\s*"([0-9a-f]+)"')
# hop-by-hop headers, and credentials meant for this node only
_STRIPPED_HEADERS = {
    "connection",
    "content-length",
    "transfer-encoding",
    "keep-alive",
    "expect",
    "authorization",
    "cookie",
    caller.CALLER_HEADER.lower(),
}
_INSPECT_ENDPOINT, _EXEC_ENDPOINT = "GET /containers/{id}/json", "POST /containers/{id}/exec"
_EXEC_START_ENDPOINT = "POST /exec/{id}/start"
_EXEC_INSPECT_ENDPOINT = "GET /exec/{id}/json"
_REDACTED_ENDPOINTS = (_INSPECT_ENDPOINT, "GET /containers/{id}/top", "POST /containers/{id}/wait")


class _CachedLocation(NamedTuple):
    """Caches a container's location for one user. `expires_at` is monotonic time."""

    location: ContainerLocation
    user: caller.Caller
    expires_at: float

    @property
    def is_valid(self) -> bool:
        return self.user == caller.current_caller() and time.monotonic() < self.expires_at


def _cache_entry(location: ContainerLocation, ttl: float) -> _CachedLocation:
    return _CachedLocation(location, caller.current_caller(), time.monotonic() + ttl)


class RemoteContainerProxy:
    """Forwards container and exec requests to other nodes. Install `middleware` in the Engine API.

    `find_stopped_name_holder` returns the ID of the stopped local task container that has a `container_name`, or "".
    """

    def __init__(
        self,
        query_manager: ManagerQuery,
        membership: NodeMembership,
        pool: NodeTunnelPool,
        find_stopped_name_holder: Callable[[str], str] = lambda name: "",
        on_forward: ForwardObserver | None = None,
    ) -> None:
        self._on_forward = on_forward
        self._find_stopped_name_holder = find_stopped_name_holder
        self._query_manager = query_manager
        self._membership = membership
        self._pool = pool
        self._exec_locations: OrderedDict[str, _CachedLocation] = OrderedDict()  # by exec ID
        self._cut_execs: deque[str] = deque(maxlen=MAX_CUT_EXECS)  # IDs of those whose streams were lost with a tunnel
        # Holds only the last inspected container, because clients inspect a container just before using it.
        self._last_inspected: dict[str, _CachedLocation] = {}

    @web.middleware
    async def middleware(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        try:
            await self._skip_replaced_container(request)
            return await handler(request)
        except NotFound as error:
            name = next((name for kind, name in error.objects if kind in ("container", "exec")), "")
            if has_response_started(request):
                raise
            location = await self._locate(name)
            if location is None or (
                location.node_id == self._membership.node_id and location.container_id.startswith(name)
            ):
                raise
            endpoint = route_name(request)
            detail = f"this task's container is {location.task_name} on node {location.host}"
            if not location.task_id:
                detail = f"the container is on node {location.host}"
            forbid_privileged_container(endpoint, location)
            if endpoint == _INSPECT_ENDPOINT and location.task_id and location.task_id.startswith(name):
                # After a 404, `docker inspect` looks up the task, which is what a task id should show.
                raise NotFound(f"{error.message}: {detail}: use that name", *error.objects) from None
            if not has_route_flag(endpoint, TUNNEL):
                hint = (
                    "use that name" if location.node_id == self._membership.node_id else "run the command on that node"
                )
                raise NotFound(f"{error.message}: {detail}: {hint}", *error.objects) from None
            if endpoint == _INSPECT_ENDPOINT:
                self._last_inspected = {name: _cache_entry(location, CONTAINER_CACHE_TTL)}
            if endpoint in _REDACTED_ENDPOINTS and caller.current_caller().role == VIEW:
                return await self._fetch_for_redaction(request, endpoint, location)
            if self._on_forward:
                await self._on_forward(request, location.container_id, location.task_name)
            return await self._forward(request, endpoint, location, f"{error.message}: {detail}")

    async def _skip_replaced_container(self, request: web.Request) -> None:
        """Raise NotFound if the request names a local container whose name has passed to a later task."""
        name = request.match_info.get("id", "")
        holder = self._find_stopped_name_holder(name) if name and "/containers/{id}" in route_name(request) else ""
        if not holder:
            return
        response = await self._query_manager(f"{LOCATE_PATH}/{quote(name, safe='')}", None)
        if response is not None and msgspec.convert(response, ContainerLocation).container_id != holder:
            raise NotFound(f"No such container: {name}", ("container", name), code=ErrorCode.NO_SUCH_CONTAINER)

    async def _locate(self, name: str) -> ContainerLocation | None:
        cached = self._exec_locations.get(name) or self._last_inspected.pop(name, None)
        if cached is not None and cached.is_valid:
            return cached.location
        reference = name  # a name such as shop-web-1 may have passed to a newer task
        if cached and name in self._exec_locations:
            reference = cached.location.task_id or cached.location.container_id
        response = await self._query_manager(f"{LOCATE_PATH}/{quote(reference, safe='')}", None) if name else None
        if response is not None:
            return msgspec.convert(response, ContainerLocation)
        return (
            await self._locate_standalone(reference) if name and caller.current_caller().role == caller.ADMIN else None
        )

    async def _locate_standalone(self, name: str) -> ContainerLocation | None:
        nodes = msgspec.convert(await self._query_manager(LOCATE_PATH, [], open="1"), list[NodeLocation])
        peers = [node for node in nodes if node.node_id != self._membership.node_id]
        return await find_standalone_container(self._pool, peers, name) if peers else None

    async def _fetch_for_redaction(
        self, request: web.Request, endpoint: str, location: ContainerLocation
    ) -> web.Response:
        """Return the document as a local response, so that it is redacted for the view role."""
        target = _rewrite_target(request, endpoint, location)
        async with interrupt_on_disconnect(request):
            return json_response(await self._pool.get(location, target, method=endpoint.split()[0]))

    async def _forward(
        self, request: web.Request, endpoint: str, location: ContainerLocation, prefix: str
    ) -> web.StreamResponse:
        """Relay the request and response. If the node fails, raise NotFound or Unavailable with `prefix` before the message."""
        if endpoint == _EXEC_INSPECT_ENDPOINT and request.match_info["id"] in self._cut_execs:
            # The client took the cut for the end of the output, and would now report the command's exit code.
            raise Unavailable(
                f"the output is incomplete, because the connection to node {location.host} was lost: try again"
            )

        client: HijackedConnection | None = None
        is_relayed = False
        try:
            async with self._pool.connect(location) as stream, abort_on_disconnect(request.get_extra_info("socket")):
                await _send_request(request, _build_request_head(request, endpoint, location), stream)
                response, is_complete = await _read_response_start(stream, endpoint)
                client = take_over_connection(request)
                if endpoint == _EXEC_ENDPOINT:
                    self._cache_exec_location(response, location)
                downstream = HijackedClientStream(client, duplex=has_route_flag(endpoint, DUPLEX))
                if response:
                    await downstream.send(response)
                if not is_complete:
                    await relay_streams(downstream, stream)
                is_relayed = True
        except TunnelNotServed as error:
            reason = f" ({error.message})" if location.address else ""
            raise NotFound(
                f"{prefix}: run the command on that node{reason}", ("container", location.container_id)
            ) from None
        except Unavailable as error:
            raise Unavailable(f"{prefix}: run the command on that node ({error.message})") from None
        except ConnectionError as error:
            if client is None:
                raise Unavailable(f"{prefix}: the connection to that node was lost ({error}): try again") from None
            if endpoint == _EXEC_START_ENDPOINT and not is_relayed and not client.has_disconnected():
                self._cut_execs.append(request.match_info["id"])
        return client

    def _cache_exec_location(self, response: bytes, location: ContainerLocation) -> None:
        if match := _EXEC_ID_PATTERN.search(response):
            self._exec_locations[match[1].decode()] = _cache_entry(location, EXEC_CACHE_TTL)
            if len(self._exec_locations) > MAX_CACHED_EXECS:
                self._exec_locations.popitem(last=False)


async def _read_response_start(stream: TunnelStream, endpoint: str) -> tuple[bytes, bool]:
    """Return the start of the response and whether it is complete."""
    if has_route_flag(endpoint, DUPLEX):
        return b"", False  # the client may send before it receives anything
    response = await stream.read()
    if endpoint != _EXEC_ENDPOINT:
        return response, not response
    while chunk := await stream.read():
        response += chunk
    return response, True


class HijackedClientStream:
    """Adapts the client's hijacked connection to ClientTunnelStream."""

    def __init__(self, client: HijackedConnection, *, duplex: bool) -> None:
        self._client = client
        self._is_duplex = duplex
        self._response_started = False

    async def read(self) -> bytes:
        data = await self._client.read()
        if not (data or self._is_duplex):
            raise ConnectionResetError("client disconnected")
        return data

    async def send(self, data: bytes) -> None:
        await self._client.send(data)
        if self._is_duplex and not self._response_started:
            await self._client.wait_until_headers_read()
        self._response_started = True

    async def write_eof(self) -> None:
        """Do nothing: the connection is closed when the handler returns."""

    async def wait_disconnected(self) -> None:
        await asyncio.Event().wait()  # abort_on_disconnect() already watches the socket


def _rewrite_target(request: web.Request, endpoint: str, location: ContainerLocation) -> str:
    parts = request.rel_url.raw_path.split("/")
    if parts[1] == "v1.56" and not location.serves_api_1_56:  # it only adds a field that such a node lacks
        parts[1] = "v1.55"
    if "/containers/{id}" in endpoint:
        parts[parts.index("containers") + 1] = location.container_id
    return "/".join(parts) + (f"?{request.rel_url.raw_query_string}" if request.rel_url.raw_query_string else "")


def _build_request_head(request: web.Request, endpoint: str, location: ContainerLocation) -> bytes:
    """Return the client's request line and headers, with the container name, connection headers and credentials replaced."""
    upgrade = "upgrade" in request.headers.get("Connection", "").lower()
    lines = [
        f"{request.method} {_rewrite_target(request, endpoint, location)} HTTP/1.1".encode(),
        b"Connection: " + (b"Upgrade" if upgrade else b"close"),
    ]
    lines += [
        name + b": " + text for name, text in request.raw_headers if name.decode().lower() not in _STRIPPED_HEADERS
    ]
    lines += [f"{name}: {text}".encode() for name, text in caller.caller_headers().items()]
    return b"\r\n".join(lines) + b"\r\n"


async def _send_request(request: web.Request, head: bytes, stream: TunnelStream) -> None:
    """Send `head`, the body's framing header and the body.

    If the server stops accepting an upload, it has already responded, so the rest of the client's body is read and discarded.
    """
    if request.method != "PUT":
        data = await request.read()
        await stream.send(head + b"Content-Length: %d\r\n\r\n" % len(data) + data)
        return
    await stream.send(head + b"Transfer-Encoding: chunked\r\n\r\n")
    async for chunk in request.content.iter_chunked(CHUNK_SIZE):
        with suppress(ConnectionError):
            await stream.send(b"%x\r\n" % len(chunk) + chunk + b"\r\n")
    with suppress(ConnectionError):
        await stream.send(b"0\r\n\r\n")
