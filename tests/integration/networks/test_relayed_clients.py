"""Tests which address a task sees if a published port cannot preserve that of its client."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.model import PortConfig
from common.model.network import IPV6_RELAY_LABEL
from common.protocol.wire import Backend, ServiceEndpoint
from tests.harness.netns import call_greeter, greeter, in_namespace
from tests.harness.networks import NetworkTestbed, make_overlay, make_peer, network_testbed, static_attachment
from tests.harness.skips import skip_inapplicable
from worker.network.base import LocalNodeInfo, NetworkSandbox
from worker.network.services import relayed_clients, return_path

NODE_ADDRESS = "10.50.0.3"
TASK_ADDRESS = "10.50.0.5"
HOST_IPV6 = "fd99::1"


@asynccontextmanager
async def published_task(node: NetworkTestbed) -> AsyncIterator[NetworkSandbox]:
    """Publish port 8080. The task is local, but announced as that of a node that cannot preserve client addresses."""
    ingress = make_overlay("ingress", "10.50.0.0/24")
    ingress = replace(ingress, spec=replace(ingress.spec, ingress=True, labels={IPV6_RELAY_LABEL: "true"}))
    node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
    in_namespace(node.host.inside, "ip", "addr", "add", HOST_IPV6, "dev", "lo")
    await node.networks.ensure_network(ingress)
    await node.networks.set_peers([make_peer(ingress, node.host.address, NODE_ADDRESS, node="me")])
    task = await node.open("task", static_attachment("ingress", TASK_ADDRESS), assigned=True)

    backend = Backend(task_id="t", slot=1, container_name="smtp.1", address=TASK_ADDRESS, node_id="other")
    port = PortConfig(protocol="tcp", target_port=80, published_port=8080)
    await node.networks.set_endpoints(
        [ServiceEndpoint(service_id="s", service_name="smtp", network_id=ingress.id, ports=[port], backends=[backend])]
    )
    try:
        async with greeter(task.path, "task"):
            yield task
    finally:
        await node.networks.set_endpoints([])
        relay = node.networks._relays._process
        assert relay is not None
        await asyncio.to_thread(relay.wait, 30)


async def seen_as(client: Path, address: str, port: int = 8080) -> str:
    return (await call_greeter(client, address, port))[1]


async def test_only_outside_clients_get_the_stand_in_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(return_path, "is_return_path_supported", lambda: False)
    async with network_testbed() as node, published_task(node):
        assert await seen_as(node.host.inside, HOST_IPV6) == "240.0.0.1"
        assert await seen_as(node.host.inside, "::1") == NODE_ADDRESS
        assert await seen_as(node.host.inside, "127.0.0.1") == NODE_ADDRESS
        assert await seen_as((await node.open("neighbor")).path, node.host.address) == NODE_ADDRESS
        assert (await seen_as(node.host.inside, TASK_ADDRESS, 80)).startswith("10.50.0.")  # as the proxy connects

        if not await asyncio.to_thread(relayed_clients.can_mark_packets):
            skip_inapplicable("the kernel forbids rules that modify packets here")
        assert await seen_as(node.host.outside, node.host.address) == "240.0.0.1"
        assert await node.networks.doctor.run_checks() == []


async def test_relay_of_an_earlier_release_is_replaced() -> None:
    async with network_testbed() as node:
        path = node.settings.state / "network" / "relay.sock"

        async def serve_like_an_old_relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            while line := await reader.readline():
                writer.write(b'{"failed": {}}\n')
                if b"8080" not in line:
                    path.unlink()
            writer.close()

        async with await asyncio.start_unix_server(serve_like_an_old_relay, path), published_task(node):
            assert await seen_as(node.host.inside, HOST_IPV6) == "240.0.0.1"
