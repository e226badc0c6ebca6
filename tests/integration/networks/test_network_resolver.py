"""Tests the DNS resolver process: it responds without a daemon, is restarted if it dies, and exits with the last sandbox."""

import asyncio
import os
import signal
import socket
from pathlib import Path

import pytest

from common.model import NetworkSpec
from common.model.service import PortConfig
from common.protocol.wire import Backend, Peer
from tests.harness.dns_client import build_query, dns_lookup, query_udp
from tests.harness.netns import call_greeter, greeter, socket_in
from tests.harness.networks import NetworkTestbed, address, network_testbed, static_attachment
from tests.harness.wait import eventually
from tests.integration.networks.test_network_dns import upstream_dns_server
from tests.integration.networks.test_network_services import VIP, make_overlay, make_service_endpoint
from worker.network.names import resolver_supervisor
from worker.network.resolver import wire
from worker.network.resolver.wire import AAAA, NOERROR, NXDOMAIN, PTR, SRV, A


def resolver_pids(node: NetworkTestbed) -> list[int]:
    """Return the PIDs of the resolver processes that belong to `node`."""
    pids = []
    for directory in Path("/proc").glob("[0-9]*"):
        try:
            cmdline = (directory / "cmdline").read_bytes()
        except OSError:
            continue
        if b"worker.network.resolver" in cmdline and os.fsencode(node.settings.state) in cmdline:
            pids.append(int(directory.name))
    return pids


async def test_names_resolve_while_daemon_is_down_and_after_restart() -> None:
    async with network_testbed() as node:
        await node.networks.ensure_network(make_overlay())
        one = await node.open("one", static_attachment("mesh", "10.0.9.5"), assigned=True)
        two = await node.open("two", static_attachment("mesh", "10.0.9.6"), assigned=True)
        running = [one.container_id, two.container_id]
        await node.networks.set_endpoints(
            [
                make_service_endpoint("10.0.9.6", name="web"),
                make_service_endpoint("10.0.9.6", name="new", vip="10.0.9.3"),
            ]
        )
        assert await dns_lookup(one.path, "web") == (NOERROR, [VIP])
        [process] = resolver_pids(node)
        await node.networks.shut_down()
        assert await dns_lookup(one.path, "two") == (NOERROR, ["10.0.9.6"])
        async with greeter(two.path, "two"):
            assert await dns_lookup(one.path, "web") == (NOERROR, [VIP])
            assert await call_greeter(one.path, VIP) == ("two", "10.0.9.5")
        assert await dns_lookup(two.path, "new") == (NOERROR, ["10.0.9.3"])
        await node.restart_after_shutdown(running)
        assert resolver_pids(node) == [process], "the new daemon adopts the resolver"
        assert await dns_lookup(one.path, "web") == (NOERROR, [VIP]), (
            "existing records are kept until the control plane sends an update"
        )
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.6", name="shop")])
        assert await dns_lookup(one.path, "shop") == (NOERROR, [VIP])
        assert (await dns_lookup(one.path, "tasks.web"))[0] == NXDOMAIN
        assert list((await node.networks.diagnose([], repair=False))[1]) == []


async def test_unused_service_resolves_to_its_vip_while_daemon_is_down() -> None:
    async with network_testbed() as node:
        await node.networks.ensure_network(make_overlay())
        one = await node.open("one", static_attachment("mesh", "10.0.9.5"), assigned=True)
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.6")])
        assert await dns_lookup(one.path, "one") == (NOERROR, ["10.0.9.5"])
        await node.networks.shut_down()
        assert await dns_lookup(one.path, "web") == (NOERROR, [VIP])
        await node.restart_after_shutdown([one.container_id])
        await node.networks.set_endpoints([make_service_endpoint("10.0.9.5")])
        async with greeter(one.path, "one"):
            assert (await call_greeter(one.path, VIP))[0] == "one"


async def test_killed_resolver_is_restarted() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        one, two = await node.open("one", "net"), await node.open("two", "net")
        expected = (NOERROR, [address(two, "net")])
        assert await dns_lookup(one.path, "two") == expected
        for _ in range(2):
            [process] = resolver_pids(node)
            os.kill(process, signal.SIGKILL)
            assert await dns_lookup(one.path, "two") == expected
        await node.networks.shut_down()
        os.kill(resolver_pids(node)[0], signal.SIGKILL)
        await node.restart_after_shutdown([one.container_id, two.container_id])
        assert await dns_lookup(one.path, "two") == expected


async def test_long_lived_client_socket_survives_resolver_socket_renewal() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        one = await node.open("one", "net")
        loop = asyncio.get_running_loop()
        with socket_in(one.path, udp=True) as client:
            await loop.sock_connect(client, ("127.0.0.11", 53))
            for _ in range(2):
                async with asyncio.timeout(30):
                    await loop.sock_sendall(client, build_query("one"))
                    assert (await loop.sock_recv(client, 512))[3] & 15 == NOERROR
                await node.networks._dns.resolver.reopen_sockets(one.container_id)


async def test_resolver_exits_with_the_last_sandbox(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resolver_supervisor, "IDLE_TIMEOUT", 0.05)
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        one = await node.open("one", "net")
        assert await dns_lookup(one.path, "one") == (NOERROR, [address(one, "net")])
        assert len(resolver_pids(node)) == 1
        await node.networks.close_sandbox(one.container_id)
        await eventually(lambda: resolver_pids(node) == [])
        two = await node.open("two", "net")
        assert await dns_lookup(two.path, "two") == (NOERROR, [address(two, "net")])


async def test_sandbox_that_exited_while_daemon_was_down_is_released() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        one, _ = await node.open("one", "net"), await node.open("two", "net")
        await dns_lookup(one.path, "two")
        await node.networks.shut_down()
        await node.restart_after_shutdown([one.container_id])
        await node.networks.set_endpoints([])
        assert (await dns_lookup(one.path, "two.net"))[0] != NOERROR
        [process] = resolver_pids(node)
        namespaces = {os.readlink(f) for f in Path(f"/proc/{process}/fd").iterdir() if "net:" in os.readlink(f)}
        assert len(namespaces) <= 2, "the resolver's own namespace and that of the remaining sandbox"


async def test_srv_ptr_and_nxdomain_responses() -> None:
    async with network_testbed() as node:
        await node.networks.ensure_network(make_overlay())
        one = await node.open("one", static_attachment("mesh", "10.0.9.5"), assigned=True)
        web = make_service_endpoint(
            "10.0.9.6", "10.0.9.7", exposed=[PortConfig(name="http", protocol="tcp", target_port=80)]
        )
        await node.networks.set_endpoints([web])
        response = await query_udp(one.path, build_query("_http._tcp.web", SRV))
        assert response[3] & 15 == NOERROR
        assert response[6:8] == b"\0\2"
        for name, ip in (("web.1.t1.mesh", "10.0.9.6"), ("web.2.t2.mesh", "10.0.9.7")):
            assert wire.srv_record(80, name)[1] in response
            assert wire.encode_dns_name(name) + b"\0\1\0\1\0\0\0\2\0\4" + socket.inet_aton(ip) in response, (
                "the response includes the target's address"
            )
        reverse = {"5": "one.mesh", "6": "web.1.t1.mesh", "2": "web.mesh"}
        for last, name in reverse.items():
            assert await dns_lookup(one.path, f"{last}.9.0.10.in-addr.arpa", PTR) == (NOERROR, [name])
        for name, kind in (("tasks.nobody", A), ("3.web", A), ("_x._tcp.web", SRV), ("77.9.0.10.in-addr.arpa", PTR)):
            assert (await dns_lookup(one.path, name, kind))[0] == NXDOMAIN, name
        assert await dns_lookup(one.path, "web", AAAA) == (NOERROR, [])


async def test_remote_attached_containers_and_dual_stack_services_resolve() -> None:
    async with network_testbed() as node:
        await node.networks.ensure_network(make_overlay())
        one = await node.open("one", static_attachment("mesh", "10.0.9.5"), assigned=True)
        backends = [Backend(task_id="t", slot=1, address="10.0.9.7", address6="fd00::7")]
        both = make_service_endpoint(name="both", vip="")
        await node.networks.set_endpoints(
            [type(both)(service_id="b", service_name="both", network_id="idmesh", backends=backends)]
        )
        remote = Peer(network_id="idmesh", node_id="x", host="192.0.2.1", addresses=["10.0.9.9"], names=["guest"])
        await node.networks.set_peers([remote])
        assert await dns_lookup(one.path, "guest") == (NOERROR, ["10.0.9.9"])
        assert await dns_lookup(one.path, "9.9.0.10.in-addr.arpa", PTR) == (NOERROR, ["guest.mesh"])
        for name in ("both", "tasks.both", "1.both"):
            assert await dns_lookup(one.path, name) == (NOERROR, ["10.0.9.7"])
            assert await dns_lookup(one.path, name, AAAA) == (NOERROR, ["fd00::7"])
        await node.networks.set_peers([])
        assert (await dns_lookup(one.path, "guest.mesh"))[0] != NOERROR


async def test_queries_are_forwarded_upstream_while_daemon_is_down() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="net"))
        outside = node.host.outside_address
        one = await node.open("one", "net", dns=[outside])
        await dns_lookup(one.path, "one")
        await node.networks.shut_down()
        async with upstream_dns_server(node.host.outside, outside, {"example.test": "192.0.2.1"}):
            assert await dns_lookup(one.path, "example.test") == (NOERROR, ["192.0.2.1"])
        await node.restart_after_shutdown([one.container_id])
