"""Tests the errors for container requests that cannot be forwarded to the container's node."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer, make_mocked_request

from common.api import http
from common.errors import NotFound
from common.identity.tls import NodeTlsContexts
from common.net.tunnel_api import LOCATE_PATH, ContainerLocation
from tests.harness.identities import RootIssuer
from tests.harness.ports import free_port
from worker.api.transport.tunnel_stream import TunnelStream
from worker.api.tunnel import proxy
from worker.api.tunnel.pool import NodeTunnelPool
from worker.api.tunnel.proxy import RemoteContainerProxy
from worker.api.versions.negotiation import MAX_API_VERSION
from worker.membership.membership import NodeMembership

ID, TASK = "c" * 64, "t" * 25
CONTAINER_LOCATION = ContainerLocation(
    task_id=TASK, task_name=f"web.1.{TASK}", container_id=ID, node_id="n2", host="two"
)
NAMES = ("web.1", TASK, ID)
LOCATION_HINT = f"this task's container is web.1.{TASK} on node two"


class CannedStream:
    """A fake stream that returns a canned response to any request."""

    def __init__(self, answer: bytes, *, is_cut: bool) -> None:
        self.chunks = [answer] if is_cut else [answer, b""]

    async def send(self, data: bytes) -> None: ...

    async def read(self) -> bytes:
        if not self.chunks:
            raise ConnectionResetError
        return self.chunks.pop(0)


@asynccontextmanager
async def proxy_client(
    location: ContainerLocation, raw_response: bytes = b"", *, is_cut: bool = False
) -> AsyncIterator[TestClient[Any, Any]]:
    async def locate_container(path: str, default: Any, **_: str) -> Any:
        return msgspec.to_builtins(location) if path.removeprefix(f"{LOCATE_PATH}/") in NAMES else default

    async def missing(request: web.Request) -> web.Response:
        ref = request.match_info["id"]
        raise NotFound(f"No such container: {ref}", ("container", ref))

    @asynccontextmanager
    async def open_local_stream() -> AsyncIterator[TunnelStream]:
        assert raw_response, "no local stream is expected for a container on another node"
        yield cast(TunnelStream, CannedStream(raw_response, is_cut=is_cut))

    membership = SimpleNamespace(node_id="n1", tls=NodeTlsContexts(RootIssuer().identity("n1", "manager")))
    app = http.create_http_application()
    app.middlewares.append(
        RemoteContainerProxy(
            locate_container,
            cast(NodeMembership, membership),
            NodeTunnelPool(cast(NodeMembership, membership), open_local_stream),
        ).middleware
    )
    for path in ("json", "logs", "rename", "stop"):
        app.router.add_route("*", f"/containers/{{id}}/{path}", missing)
    for path in ("start", "json"):
        app.router.add_route("*", f"/exec/{{id}}/{path}", missing)
    async with TestClient(TestServer(app)) as client:
        yield client


@pytest.mark.parametrize(
    ("method", "path", "suffix"),
    [
        ("POST", "web.1/rename", f": {LOCATION_HINT}: run the command on that node"),
        (
            "GET",
            "web.1/logs",
            f": {LOCATION_HINT}: run the command on that node",
        ),  # its node has no peer port
        ("GET", f"{TASK}/json", f": {LOCATION_HINT}: use that name"),
        ("GET", "other/logs", ""),
    ],
)
async def test_error_names_the_node_when_a_request_is_not_forwarded(method: str, path: str, suffix: str) -> None:
    async with proxy_client(CONTAINER_LOCATION) as client, client.request(method, f"/containers/{path}") as response:
        assert response.status == 404
        assert (await response.json())["message"] == f"No such container: {path.partition('/')[0]}{suffix}"


async def test_error_suggests_the_full_name_for_a_local_container() -> None:
    location = msgspec.structs.replace(CONTAINER_LOCATION, node_id="n1", host="one")
    async with proxy_client(location) as client, client.post("/containers/web.1/rename") as response:
        assert (await response.json())["message"].endswith(f"is web.1.{TASK} on node one: use that name")


async def test_error_names_an_unreachable_node() -> None:
    location = msgspec.structs.replace(CONTAINER_LOCATION, address=f"127.0.0.1:{free_port()}", grant="some")
    async with proxy_client(location) as client, client.get("/containers/web.1/logs") as response:
        assert response.status == 503
        assert (
            f"{LOCATION_HINT}: run the command on that node (node two is unreachable at {location.address}"
            in (await response.json())["message"]
        )


async def test_error_of_the_node_is_relayed() -> None:
    message = "No such container: web.1"
    location = msgspec.structs.replace(CONTAINER_LOCATION, node_id="n1", address="127.0.0.1:1")
    body = msgspec.json.encode({"message": message})
    raw_response = b"HTTP/1.1 404 Not Found\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%b" % (
        len(body),
        body,
    )
    async with proxy_client(location, raw_response) as client, client.post("/containers/web.1/stop") as response:
        assert (response.status, (await response.json())["message"]) == (404, message)


@pytest.mark.parametrize(("is_upgraded", "version"), [(False, "1.55"), (True, MAX_API_VERSION)])
def test_request_is_forwarded_with_the_newest_version_that_the_node_serves(is_upgraded: bool, version: str) -> None:
    location = msgspec.structs.replace(CONTAINER_LOCATION, serves_api_1_56=is_upgraded)
    request = make_mocked_request("GET", f"/v{MAX_API_VERSION}/containers/web.1/logs?tail=1")
    target = proxy._rewrite_target(request, "GET /containers/{id}/logs", location)
    assert target == f"/v{version}/containers/{ID}/logs?tail=1"


async def test_inspected_name_is_resolved_again_once_its_location_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proxy, "CONTAINER_CACHE_TTL", -1.0)
    replaced = msgspec.structs.replace(CONTAINER_LOCATION, task_id="r" * 25)  # the manager finds only the name
    async with proxy_client(replaced) as client:
        for _ in range(2):
            async with client.get("/containers/web.1/json") as response:
                assert LOCATION_HINT in (await response.json())["message"]


@pytest.mark.parametrize("is_cut", [False, True])
async def test_exit_code_of_an_exec_is_withheld_only_if_its_stream_was_cut(is_cut: bool) -> None:
    location = msgspec.structs.replace(CONTAINER_LOCATION, node_id="n1")
    async with proxy_client(location, b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nrows", is_cut=is_cut) as client:
        async with client.post("/exec/web.1/start") as response:
            assert await response.read() == b"rows"
        async with client.get("/exec/web.1/json") as response:
            assert response.status == (503 if is_cut else 200)
            assert ("the output is incomplete" in await response.text()) == is_cut
