"""Tests the errors for container requests that cannot be forwarded to the container's node."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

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
from worker.membership.membership import NodeMembership

ID, TASK = "c" * 64, "t" * 25
CONTAINER_LOCATION = ContainerLocation(
    task_id=TASK, task_name=f"web.1.{TASK}", container_id=ID, node_id="n2", host="two"
)
NAMES = ("web.1", TASK, ID)
LOCATION_HINT = f"this task's container is web.1.{TASK} on node two"


class CannedStream:
    """A fake stream that returns a canned response to any request."""

    def __init__(self, answer: bytes) -> None:
        self.chunks = [answer, b""]

    async def send(self, data: bytes) -> None: ...

    async def read(self) -> bytes:
        return self.chunks.pop(0)


@asynccontextmanager
async def proxy_client(location: ContainerLocation, raw_response: bytes = b"") -> AsyncIterator[TestClient[Any, Any]]:
    async def locate_container(path: str, default: Any, **_: str) -> Any:
        return msgspec.to_builtins(location) if path.removeprefix(f"{LOCATE_PATH}/") in NAMES else default

    async def missing(request: web.Request) -> web.Response:
        ref = request.match_info["id"]
        raise NotFound(f"No such container: {ref}", ("container", ref))

    @asynccontextmanager
    async def open_local_stream() -> AsyncIterator[TunnelStream]:
        assert raw_response, "no local stream is expected for a container on another node"
        yield cast(TunnelStream, CannedStream(raw_response))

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


async def test_inspected_name_is_resolved_again_once_its_location_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proxy, "CONTAINER_CACHE_TTL", -1.0)
    replaced = msgspec.structs.replace(CONTAINER_LOCATION, task_id="r" * 25)  # the manager finds only the name
    async with proxy_client(replaced) as client:
        for _ in range(2):
            async with client.get("/containers/web.1/json") as response:
                assert LOCATION_HINT in (await response.json())["message"]
