"""Tests that the registry gives way on its loopback port, and that the daemon reaches it whoever has that port."""

import asyncio
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from common.auth import caller
from common.auth.caller import DEPLOY, Caller
from common.model import PortConfig, Task
from common.net.outbound import outbound_request
from common.net.registry_address import ListenAddress
from common.protocol.wire import Assignments, ServiceEndpoint
from common.settings import DaemonSettings
from tests.harness.ports import free_port
from tests.harness.wait import eventually
from worker.images.distribution.endpoints import registry_endpoints
from worker.images.distribution.transport import RegistryEndpointClient, RegistryTransport
from worker.images.registry.loopback import LoopbackListener, is_port_assigned
from worker.images.registry.server import serve_registry
from worker.network.services.foreign_ports import ForeignPorts
from worker.network.services.registry_sockets import RegistrySockets


async def echo_caller(_: web.BaseRequest) -> web.Response:
    return web.Response(text=f"registry for {caller.current_caller().name}")


@pytest.fixture
async def registry(tmp_path: Path) -> AsyncIterator[tuple[DaemonSettings, RegistrySockets, int]]:
    port = free_port()
    settings = DaemonSettings(state=tmp_path, registry=[f"127.0.0.1:{port}"])
    sockets = RegistrySockets(lambda _: False)
    routes = [web.put("/v2/", echo_caller)]
    server = asyncio.create_task(serve_registry(routes, settings, [], None, sockets, lambda _: False))
    await eventually(lambda: sockets.is_listening("127.0.0.1", port) and settings.registry_socket.exists())
    yield settings, sockets, port
    server.cancel()
    await asyncio.wait([server])


@pytest.mark.parametrize("name", ["localhost", "127.0.0.1"])
async def test_daemon_reaches_its_registry_as_the_user_while_a_project_has_the_port(
    registry: tuple[DaemonSettings, RegistrySockets, int], name: str
) -> None:
    settings, sockets, port = registry
    assert sockets.yield_port(port)
    caller.set_caller(Caller("alice", DEPLOY, ("shop",)))
    transport = RegistryTransport(settings)
    [endpoint] = registry_endpoints(f"{name}:{port}", settings)

    with socket.create_server(("127.0.0.1", port)) as project:
        async with transport.keep_open():
            client = RegistryEndpointClient(transport, endpoint)
            async with await client.send_request("PUT", f"{endpoint.url}/v2/") as response:
                assert await response.text() == "registry for alice"

        project.setblocking(False)
        with pytest.raises(BlockingIOError):
            project.accept()


async def test_only_the_daemon_can_name_the_user(registry: tuple[DaemonSettings, RegistrySockets, int]) -> None:
    settings, _, port = registry
    assert settings.registry_socket.stat().st_mode & 0o777 == 0o600

    caller.set_caller(Caller("alice"))
    url = f"http://127.0.0.1:{port}/v2/"
    async with outbound_request("PUT", url, timeout=30, headers=caller.caller_headers()) as response:
        assert await response.text() == "registry for "


async def test_registry_listens_only_while_the_port_is_free() -> None:
    port = free_port()
    published = set[int]()
    assigned = set[int]()
    sockets = RegistrySockets(published.__contains__)
    address = ListenAddress(("127.0.0.1",), port)
    listener = LoopbackListener(web.Server(echo_caller), address, sockets, assigned.__contains__)

    with socket.create_server(("127.0.0.1", port)):
        await listener.reconcile()
    assert sockets.conflicts == {port}

    for owners in (published, assigned):
        await listener.reconcile()
        assert sockets.is_listening("127.0.0.1", port)
        owners.add(port)
        await listener.reconcile()
        socket.create_server(("127.0.0.1", port)).close()
        assert sockets.conflicts == set()
        owners.clear()


@pytest.mark.parametrize("is_service", [False, True])
async def test_registry_never_takes_its_default_port_back(tmp_path: Path, is_service: bool) -> None:
    port = free_port()
    published = set[int]()
    assigned = set[int]()
    owners = assigned if is_service else published

    async def listens_after_daemon_start() -> bool:
        foreign = ForeignPorts(tmp_path, [port], published.__contains__, lambda _: None)
        sockets = RegistrySockets(published.__contains__, foreign)
        address = ListenAddress(("127.0.0.1",), port)
        await LoopbackListener(web.Server(echo_caller), address, sockets, assigned.__contains__).reconcile()
        return sockets.yield_port(port)

    assert await listens_after_daemon_start()
    owners.add(port)
    assert not await listens_after_daemon_start()
    owners.clear()
    assert not await listens_after_daemon_start()

    (tmp_path / str(port)).unlink()
    assert await listens_after_daemon_start()


@pytest.mark.parametrize(
    ("protocol", "host_ip", "expected"),
    [("tcp", "", True), ("tcp", "127.0.0.1", True), ("tcp", "10.0.0.1", False), ("udp", "", False)],
)
def test_port_of_a_task_counts_if_it_is_published_on_loopback(protocol: str, host_ip: str, expected: bool) -> None:
    port = PortConfig(protocol=protocol, target_port=80, published_port=5000, publish_mode="host", host_ip=host_ip)
    assignments = Assignments(tasks={"t": Task(id="t", endpoint_ports=(port,))})
    assert is_port_assigned(assignments, 5000) == expected
    assert not is_port_assigned(assignments, 80)


def test_port_of_a_service_counts_on_nodes_without_its_tasks() -> None:
    ports = [PortConfig(target_port=80, published_port=5000, publish_mode="ingress", proxy_protocol="v2")]
    endpoint = ServiceEndpoint(service_id="s", service_name="web", network_id="ingress", ports=ports)
    assert is_port_assigned(Assignments(endpoints={endpoint.id: endpoint}), 5000)
