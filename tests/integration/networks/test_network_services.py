"""Tests how one node applies the control plane's overlay networks, VIPs, service names and published ports."""

import asyncio
from collections import Counter
from pathlib import Path

import pytest

from common.errors import Conflict, ShoalError, Unavailable
from common.model import Network, NetworkSpec
from common.model.network import IPAM, IPAMPool
from common.model.service import PortConfig
from common.protocol.wire import Backend, ServiceEndpoint
from tests.harness import sctp
from tests.harness.dns_client import dns_lookup
from tests.harness.machine import run_in_netns
from tests.harness.netns import call_greeter, greeter, in_namespace, is_unreachable, socket_in
from tests.harness.networks import NetworkTestbed, address, network_testbed, static_attachment, tcp
from tests.harness.wait import eventually, until
from worker.network.base import NetworkSandbox

VIP = "10.0.9.2"


def make_overlay(
    name: str = "mesh", subnet: str = "10.0.9.0/24", gateway: str = "10.0.9.1", attachable: bool = False
) -> Network:
    spec = NetworkSpec(name=name, driver="overlay", scope="swarm", attachable=attachable)
    return Network(id=f"id{name}", spec=spec, ipam=IPAM(config=[IPAMPool(subnet=subnet, gateway=gateway)]))


def make_service_endpoint(*addresses: str, name: str = "web", **options: object) -> ServiceEndpoint:
    backends = [
        Backend(task_id=f"t{slot}", slot=slot, container_name=f"{name}.{slot}.t{slot}", address=address)
        for slot, address in enumerate(addresses, 1)
    ]
    options = {"network_id": "idmesh", "vip": VIP, **options}
    return ServiceEndpoint(service_id=f"s{name}", service_name=name, backends=backends, **options)  # type: ignore[arg-type]


async def start_tasks(node: NetworkTestbed, *addresses: str) -> list[NetworkSandbox]:
    await node.networks.ensure_network(make_overlay())
    return [
        await node.open(f"task{number}", static_attachment("mesh", ip), assigned=True)
        for number, ip in enumerate(addresses)
    ]


async def count_responders(path: Path, target: str, port: int = 80, *, calls: int = 8) -> Counter[str]:
    return Counter([(await call_greeter(path, target, port))[0] for _ in range(calls)])


async def test_vip_balances_preserves_source_address_and_hairpins() -> None:
    async with network_testbed() as node:
        one, two = await start_tasks(node, "10.0.9.5", "10.0.9.6")
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.5", "10.0.9.6")])
        assert await dns_lookup(one.path, "web") == (0, [VIP])
        assert sorted((await dns_lookup(one.path, "tasks.web"))[1]) == ["10.0.9.5", "10.0.9.6"]
        assert await dns_lookup(one.path, "2.web") == (0, ["10.0.9.6"])
        async with greeter(one.path, "one"), greeter(two.path, "two"):
            assert await count_responders(one.path, VIP) == {"one": 4, "two": 4}
            assert {await call_greeter(one.path, VIP) for _ in range(2)} == {("one", "10.0.9.5"), ("two", "10.0.9.5")}


async def test_backend_changes_apply_immediately_to_vip_clients() -> None:
    async with network_testbed() as node:
        one, two = await start_tasks(node, "10.0.9.5", "10.0.9.6")
        async with greeter(one.path, "one"), greeter(two.path, "two"):
            await node.networks.set_endpoints([make_service_endpoint("10.0.9.5")])
            await dns_lookup(two.path, "web")
            assert await count_responders(two.path, VIP) == {"one": 8}
            await node.networks.set_endpoints([make_service_endpoint("10.0.9.6")])
            assert await count_responders(two.path, VIP) == {"two": 8}
            await node.networks.set_endpoints([make_service_endpoint()])
            with pytest.raises(ConnectionRefusedError):
                await call_greeter(two.path, VIP)
            await node.networks.set_endpoints([make_service_endpoint("10.0.9.5", "10.0.9.6")])
            assert await count_responders(two.path, VIP) == {"one": 4, "two": 4}


async def test_vip_holds_only_the_listed_ports_and_never_its_own_task() -> None:
    async with network_testbed() as node:
        server, client = await start_tasks(node, "10.0.9.5", "10.0.9.6")
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.5", held_vip_ports=(80,))])
        for sandbox in (server, client):
            await dns_lookup(sandbox.path, "web")

        with socket_in(client.path) as waiting:
            connecting = asyncio.create_task(asyncio.get_running_loop().sock_connect(waiting, (VIP, 80)))
            for sandbox, port in ((server, 80), (client, 81)):
                with pytest.raises(ConnectionRefusedError):
                    await call_greeter(sandbox.path, VIP, port)
            assert not connecting.done()

            async with greeter(server.path, "server"):
                await node.networks.set_endpoints([make_service_endpoint("10.0.9.5")])
                await connecting
                assert b"server" in await asyncio.get_running_loop().sock_recv(waiting, 100)


async def test_vip_is_reachable_without_a_dns_lookup() -> None:
    async with network_testbed() as node:
        (one,) = await start_tasks(node, "10.0.9.5")
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.5")])
        async with greeter(one.path, "one"), asyncio.timeout(30):
            while await is_unreachable(one.path, VIP):
                pass


async def test_service_without_vip_resolves_to_task_addresses() -> None:
    async with network_testbed() as node:
        (one,) = await start_tasks(node, "10.0.9.5")
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.5", "10.0.9.6", vip="", aliases=["www"])])
        for name in ("web", "www"):
            assert sorted((await dns_lookup(one.path, name))[1]) == ["10.0.9.5", "10.0.9.6"]


async def test_published_ports_of_services() -> None:
    async with network_testbed() as node:
        one, two = await start_tasks(node, "10.0.9.5", "10.0.9.6")
        outsider = await node.open("stranger")
        port = PortConfig(protocol="tcp", target_port=80, published_port=8080)
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.5", "10.0.9.6", ports=[port])])
        even_split = {"one": 4, "two": 4}
        async with greeter(one.path, "one"), greeter(two.path, "two"):
            assert await count_responders(node.host.outside, node.host.address, 8080) == even_split
            assert (await call_greeter(node.host.outside, node.host.address, 8080))[1] == node.host.outside_address
            for path in (node.host.inside, one.path, outsider.path):
                assert set(await count_responders(path, node.host.address, 8080)) == {"one", "two"}
            assert set(await count_responders(node.host.inside, "127.0.0.1", 8080)) == {"one", "two"}
            await node.networks.set_endpoints([make_service_endpoint("10.0.9.6", ports=[port])])
            assert await count_responders(node.host.outside, node.host.address, 8080) == {"two": 8}
            with pytest.raises(ShoalError, match="already allocated"):
                await node.open("late", ports=[tcp(80, 8080)])
            await node.networks.set_endpoints([make_service_endpoint(ports=[port])])
            with pytest.raises(ConnectionRefusedError):
                await call_greeter(node.host.outside, node.host.address, 8080)
        await node.networks.set_endpoints([])
        await node.open("late", ports=[tcp(80, 8080)])


async def test_service_takes_over_a_port_published_by_a_container() -> None:
    async with network_testbed() as node:
        (task,) = await start_tasks(node, "10.0.9.5")
        before = await node.open("before", ports=[tcp(80, 8080)])
        port = PortConfig(protocol="tcp", target_port=80, published_port=8080)
        async with greeter(task.path, "task"), greeter(before.path, "before"):
            await node.networks.set_endpoints([make_service_endpoint("10.0.9.5", ports=[port])])
            assert await count_responders(node.host.outside, node.host.address, 8080) == {"task": 8}
            await node.networks.close_sandbox(before.container_id)
            with pytest.raises(ShoalError, match="port is already allocated"):
                await node.open("after", ports=[tcp(80, 8080)])
            await node.networks.set_endpoints([])
            await node.open("after", ports=[tcp(80, 8080)])


async def test_host_process_keeps_its_port_against_a_service() -> None:
    async with network_testbed() as node:
        (task,) = await start_tasks(node, "10.0.9.5")
        endpoints = [
            make_service_endpoint("10.0.9.5", ports=[PortConfig(protocol="tcp", target_port=80, published_port=8080)])
        ]
        async with greeter(task.path, "task"):
            async with greeter(node.host.inside, "host", port=8080):
                await node.networks.set_endpoints(endpoints)
                assert await count_responders(node.host.outside, node.host.address, 8080) == {"host": 8}
                assert node.networks.conflicting_ports == ["8080/tcp"]
            await node.networks.set_endpoints(endpoints)
            assert await count_responders(node.host.outside, node.host.address, 8080) == {"task": 8}
            assert node.networks.conflicting_ports == []


async def test_service_rules_survive_daemon_restart_and_are_adopted() -> None:
    async with network_testbed() as node:
        one, two = await start_tasks(node, "10.0.9.5", "10.0.9.6")
        port = PortConfig(protocol="tcp", target_port=80, published_port=8080)
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.5", ports=[port])])
        await dns_lookup(two.path, "web")
        async with greeter(one.path, "one"), greeter(two.path, "two"):
            await node.restart([one.container_id, two.container_id])
            assert await count_responders(node.host.outside, node.host.address, 8080) == {"one": 8}
            assert await count_responders(two.path, VIP) == {"one": 8}
            await node.networks.set_endpoints([make_service_endpoint("10.0.9.6", ports=[port])])
            await dns_lookup(two.path, "web")
            assert await count_responders(node.host.outside, node.host.address, 8080) == {"two": 8}
            assert await count_responders(two.path, VIP) == {"two": 8}


async def test_udp_flows_move_off_a_removed_backend() -> None:
    async with network_testbed() as node:
        one, two = await start_tasks(node, "10.0.9.5", "10.0.9.6")
        port = PortConfig(protocol="udp", target_port=99, published_port=9999)
        inside, outside = socket_in(two.path, udp=True), socket_in(node.host.outside, udp=True)
        outside.sendto(b"before there is a service", (node.host.address, 9999))
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.5", ports=[port])])
        await dns_lookup(two.path, "web")
        servers = [socket_in(sandbox.path, "0.0.0.0:99", udp=True) for sandbox in (one, two)]
        for sock in (inside, outside, *servers):
            sock.settimeout(20)
        inside.connect((VIP, 99))
        outside.connect((node.host.address, 9999))
        for client in (inside, outside):
            client.send(b"first")
            assert servers[0].recv(100) == b"first"
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.6", ports=[port])])
        for client in (inside, outside):
            client.send(b"second")
            assert servers[1].recv(100) == b"second"
        for sock in (inside, outside, *servers):
            sock.close()


async def test_pending_connection_to_lost_backend_moves_to_another() -> None:
    """The SYN retransmission, one second after the first SYN, reaches the new backend."""
    async with network_testbed() as node:
        one, two = await start_tasks(node, "10.0.9.5", "10.0.9.6")
        port = PortConfig(target_port=80, published_port=9999)
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.6", ports=[port])])
        await dns_lookup(one.path, "web")
        drop_all = "table ip lost { chain input { type filter hook input priority 0; policy drop; }; }"
        in_namespace(two.path, "nft", drop_all)
        callers = [
            asyncio.ensure_future(call_greeter(*route, timeout=30))
            for route in ((one.path, VIP), (node.host.outside, node.host.address, 9999))
        ]
        await eventually(lambda: all("SYN_SENT" in _conntrack_entries(path) for path in (one.path, node.host.inside)))
        async with greeter(one.path, "one"):
            await node.networks.set_endpoints([make_service_endpoint("10.0.9.5", ports=[port])])
            assert [name for name, _ in await asyncio.gather(*callers)] == ["one", "one"]


def _conntrack_entries(path: Path) -> str:
    return in_namespace(path, "conntrack", "-L", "-p", "tcp")


async def test_sctp_to_a_vip() -> None:
    """Packets are built by hand: the test kernels forward SCTP, but not all of them provide SCTP sockets."""
    async with network_testbed() as node:
        one, two = await start_tasks(node, "10.0.9.5", "10.0.9.6")
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.6")])
        await dns_lookup(one.path, "web")
        with run_in_netns(one.path, sctp.raw_socket) as client, run_in_netns(two.path, sctp.raw_socket) as server:
            sctp.associate(client, server, VIP, 3868, 3868)


async def test_overlay_is_removed_only_when_unused_and_frees_its_subnet() -> None:
    async with network_testbed() as node:
        before = node.rules()
        (one,) = await start_tasks(node, "10.0.9.5")
        await node.networks.ensure_network(make_overlay())
        assert node.networks.inspect("mesh").scope == "swarm"
        async with greeter(node.host.outside, "out"):
            assert await call_greeter(one.path, node.host.outside_address) == ("out", node.host.address)
        await node.networks.remove_unused(list)
        assert node.networks.inspect("mesh").id == "idmesh", "a network in use is kept"
        other = make_overlay("other", "10.0.9.0/25")
        with pytest.raises(Conflict, match="network mesh is being removed but still has running containers"):
            await node.networks.ensure_network(other)
        waiting = asyncio.create_task(node.networks.ensure_network(other, wait=True))
        await node.networks.close_sandbox(one.container_id)
        await node.networks.remove_unused(lambda: ["idmesh"])
        assert node.networks.inspect("mesh").id == "idmesh", "a needed network is kept"
        assert not waiting.done()
        await node.networks.remove_unused(list)
        await waiting
        assert node.networks.inspect("other").id == other.id
        await node.networks.remove_unused(list)
        until(lambda: not node.leftovers(), "nothing is left")
        assert node.rules() == before


async def test_network_being_removed_is_recreated_for_a_new_container() -> None:
    async with network_testbed() as node:
        node.control_plane.networks["mesh"] = make_overlay(attachable=True)
        one = await node.open("one", "mesh")
        await node.networks.close_sandbox(one.container_id)
        async with asyncio.TaskGroup() as group:
            group.create_task(node.networks.remove_unused(list))
            opening = group.create_task(node.open("two", "mesh"))
        assert address(opening.result(), "mesh") == "10.0.9.101"


async def test_attached_containers_get_addresses_from_the_control_plane() -> None:
    async with network_testbed() as node:
        mesh = node.control_plane.networks["mesh"] = make_overlay(attachable=True)
        one, two = await node.open("one", "mesh"), await node.open("two")
        assert address(one, "mesh") == "10.0.9.100"
        await node.networks.connect(two.container_id, static_attachment("mesh", "10.0.9.7"))
        assert node.control_plane.attached_containers.keys() == {
            (one.container_id, mesh.id),
            (two.container_id, mesh.id),
        }
        assert node.networks.attached_containers() == [one.container_id, two.container_id]
        async with greeter(one.path, "one"):
            assert await call_greeter(two.path, "10.0.9.100") == ("one", "10.0.9.7")
        await node.restart([one.container_id, two.container_id])
        assert set(node.networks.attached_containers()) == {one.container_id, two.container_id}
        await node.networks.disconnect(two.container_id, "mesh")
        await node.networks.close_sandbox(one.container_id)
        assert (node.networks.attached_containers(), node.control_plane.attached_containers) == ([], {})


async def test_detach_is_retried_until_a_manager_is_available(monkeypatch: pytest.MonkeyPatch) -> None:
    async with network_testbed() as node:
        node.control_plane.networks["mesh"] = make_overlay(attachable=True)
        one = await node.open("one", "mesh")

        async def fail_unavailable(*_: str) -> None:
            raise Unavailable("no leader")

        with monkeypatch.context() as patched:
            patched.setattr(node.control_plane, "detach", fail_unavailable)
            await node.networks.close_sandbox(one.container_id)
            assert node.control_plane.attached_containers
        await eventually(lambda: not node.control_plane.attached_containers)


async def test_network_is_removed_with_its_last_attached_container() -> None:
    """The removal does not depend on a message from the control plane."""
    async with network_testbed() as node:
        node.control_plane.networks["mesh"] = make_overlay(attachable=True)
        one, two = await node.open("one", "mesh"), await node.open("two", "mesh")
        await node.networks.disconnect(two.container_id, "mesh")
        await node.networks.close_sandbox(two.container_id)
        assert not node.networks.resync_requested.is_set()
        await node.networks.close_sandbox(one.container_id)
        assert node.networks.resync_requested.is_set()
        await node.networks.remove_unused(set)
        await eventually(lambda: node.leftovers() == [])


async def test_attachments_are_released_if_sandbox_creation_fails() -> None:
    async with network_testbed() as node:
        node.control_plane.networks["mesh"] = make_overlay(attachable=True)
        with pytest.raises(ShoalError, match="network nothing not found"):
            await node.open("one", "mesh", "nothing")
        with pytest.raises(ShoalError, match="does not belong to any"):
            await node.open("two", static_attachment("mesh", "10.0.8.1"))
        assert (node.networks.attached_containers(), node.control_plane.attached_containers) == ([], {})
        assert not node.leftovers()


async def test_vip_rules_are_restored_after_a_task_flushes_them() -> None:
    async with network_testbed() as node:
        one, two = await start_tasks(node, "10.0.9.5", "10.0.9.6")
        async with greeter(one.path, "one"), greeter(two.path, "two"):
            await node.networks.set_endpoints([make_service_endpoint("10.0.9.5")])
            await dns_lookup(two.path, "web")
            in_namespace(two.path, "nft", "flush", "ruleset")
            await node.networks.set_endpoints([make_service_endpoint("10.0.9.6")])
            assert await count_responders(two.path, VIP) == {"two": 8}
        assert address(one, "mesh") == "10.0.9.5"
