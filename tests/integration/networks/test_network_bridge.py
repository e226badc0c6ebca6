"""Tests connectivity, isolation and published ports on bridge networks."""

import asyncio
import socket
from pathlib import Path

import pytest

from common.errors import Conflict, InvalidArgument, ShoalError, Unsupported
from common.model import NetworkSpec
from tests.harness import sctp
from tests.harness.machine import run, run_in_netns
from tests.harness.netns import call_greeter, greeter, in_namespace, is_unreachable, socket_in
from tests.harness.networks import address, address6, network_testbed, spec_with_subnet, tcp
from worker.network.base import NetworkSandbox, PortMapping
from worker.network.kernel.conntrack import count_conntrack_flows


async def test_containers_reach_each_other_the_host_and_the_outside() -> None:
    async with network_testbed() as node:
        one, two = await node.open("one"), await node.open("two")
        gateway = one.endpoints["bridge"].gateway
        async with greeter(two.path, "two"), greeter(node.host.inside, "host"), greeter(node.host.outside, "out"):
            assert await call_greeter(one.path, address(two)) == ("two", address(one))
            assert await call_greeter(one.path, gateway) == ("host", address(one))
            assert await call_greeter(one.path, node.host.outside_address) == ("out", node.host.address)


async def test_published_port_is_reachable_from_outside_host_and_containers() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="other"))
        web = await node.open("web", ports=[tcp(80, 8080)])
        neighbor, outsider = await node.open("neighbour"), await node.open("stranger", "other")
        gateway = web.endpoints["bridge"].gateway
        async with greeter(web.path, "web"):
            outside = await call_greeter(node.host.outside, node.host.address, 8080)
            assert outside == ("web", node.host.outside_address), "the client address is preserved"
            for path in (node.host.inside, neighbor.path, outsider.path, web.path):
                assert (await call_greeter(path, node.host.address, 8080))[0] == "web"
            assert (await call_greeter(node.host.inside, "127.0.0.1", 8080))[0] == "web"
            assert (await call_greeter(neighbor.path, gateway, 8080))[0] == "web"
        await node.networks.close_sandbox(web.container_id)
        assert await is_unreachable(node.host.outside, node.host.address, 8080)


async def test_ports_of_ipv6_networks() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="six", enable_ipv6=True))
        web = await node.open("web", "six", ports=[tcp(80, 8080)])
        peer = await node.open("peer", "six")
        bindings = [b.host_ip for b in web.ports["80/tcp"] or []]
        assert bindings == ["0.0.0.0", "::"]
        async with greeter(web.path, "web", version=6), greeter(node.host.outside, "out", version=6):
            assert await call_greeter(peer.path, address6(web, "six")) == ("web", address6(peer, "six"))
            assert await call_greeter(node.host.outside, node.host.address6, 8080) == (
                "web",
                node.host.outside_address6,
            )
            assert (await call_greeter(peer.path, node.host.address6, 8080))[0] == "web"
            assert (await call_greeter(node.host.inside, node.host.address6, 8080))[0] == "web"
            with pytest.raises(ConnectionRefusedError):  # refused immediately, so clients fall back to 127.0.0.1
                await call_greeter(node.host.inside, "::1", 8080)
            assert await call_greeter(peer.path, node.host.outside_address6) == ("out", node.host.address6)


async def test_networks_are_isolated_from_each_other_and_from_routed_traffic() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="other"))
        web, outsider = await node.open("web", ports=[tcp(80, 8080)]), await node.open("stranger", "other")
        subnet_of_web = web.endpoints["bridge"].gateway.rsplit(".", 2)[0] + ".0.0/16"
        in_namespace(node.host.outside, "ip", "route", "add", subnet_of_web, "via", node.host.address)
        async with greeter(web.path, "web"), greeter(web.path, "hidden", 81):
            assert await is_unreachable(outsider.path, address(web))
            assert await is_unreachable(node.host.outside, address(web))
            assert await is_unreachable(node.host.outside, address(web), 81)
            assert (await call_greeter(node.host.outside, node.host.address, 8080))[0] == "web"


async def test_port_bound_to_one_host_address_is_unreachable_on_others() -> None:
    async with network_testbed() as node:
        web = await node.open("web", ports=[tcp(80, 8080, "127.0.0.1")])
        async with greeter(web.path, "web"):
            assert (await call_greeter(node.host.inside, "127.0.0.1", 8080))[0] == "web"
            assert await is_unreachable(node.host.outside, node.host.address, 8080)
            assert await is_unreachable(node.host.inside, node.host.address, 8080)


def route_loopback_via(path: Path, gateway: str) -> None:
    """Route the namespace's traffic for 127.0.0.9 to `gateway`."""
    in_namespace(path, "ip", "route", "del", "127.0.0.0/8", "dev", "lo", "table", "local")
    in_namespace(path, "ip", "route", "add", "127.0.0.9/32", "via", gateway)
    in_namespace(path, "sysctl", "-qw", "net.ipv4.conf.all.route_localnet=1")


async def test_host_loopback_is_closed_to_containers_and_neighbours() -> None:
    async with network_testbed() as node:
        web, one = await node.open("web", ports=[tcp(80, 8080, "127.0.0.9")]), await node.open("one")
        route_loopback_via(one.path, one.endpoints["bridge"].gateway)
        route_loopback_via(node.host.outside, node.host.address)
        async with greeter(node.host.inside, "secret", 99), greeter(web.path, "web"):
            assert await is_unreachable(one.path, "127.0.0.9", 99)
            assert await is_unreachable(one.path, "127.0.0.9", 8080)
            for port in (99, 8080):  # a host process and a published port
                assert await is_unreachable(node.host.outside, "127.0.0.9", port)
            assert (await call_greeter(node.host.inside, "127.0.0.9", 8080))[0] == "web"


async def test_udp_ports() -> None:
    async with network_testbed() as node:
        mapping = PortMapping(protocol="udp", container_port=53, host_port=5353)
        one = await node.open("one", ports=[mapping])
        server, client = socket_in(one.path, "0.0.0.0:53", udp=True), socket_in(node.host.outside, udp=True)
        with server, client:
            client.settimeout(20)
            server.settimeout(20)
            client.connect((node.host.address, 5353))
            client.send(b"question")
            data, peer = server.recvfrom(100)
            server.sendto(data + b" answered", peer)
            assert client.recv(100) == b"question answered"
            server.setblocking(False)
            with socket_in(node.host.inside, udp=True, version=6) as local:
                loop = asyncio.get_running_loop()
                for message in (b"to localhost", b"again"):
                    local.sendto(message, ("::1", 5353))
                    async with asyncio.timeout(20):
                        data, peer = await loop.sock_recvfrom(server, 100)
                        await loop.sock_sendto(server, data + b" answered", peer)
                        assert await loop.sock_recvfrom(local, 100) == (message + b" answered", ("::1", 5353, 0, 0))
        with socket_in(node.host.inside, udp=True, version=6) as other:
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            with pytest.raises(OSError, match="in use"):
                other.bind(("::1", 5353))
        await node.networks.close_sandbox(one.container_id)
        socket_in(node.host.inside, ":::5353", udp=True, version=6).close()


@pytest.mark.parametrize("other_flows", [0, 500], ids=["one dump", "filtered dumps"])
async def test_udp_flows_that_predate_the_port_mapping_are_delivered(other_flows: int) -> None:
    """A continuous sender has one conntrack flow, which the kernel keeps routing like its first datagram."""
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="six", enable_ipv6=True))
        host = node.host
        routes = ((host.outside, host.address), (host.outside, host.address6), (host.inside, "127.0.0.1"))
        clients = [socket_in(path, udp=True, version=6 if ":" in destination else 4) for path, destination in routes]
        with socket_in(host.outside, udp=True) as other:
            for index in range(other_flows):
                other.sendto(b"", (host.address, 20000 + index))
        assert run_in_netns(host.inside, count_conntrack_flows) >= other_flows

        def send() -> None:
            for client, (_, destination) in zip(clients, routes, strict=True):
                client.sendto(destination.encode(), (destination, 5353))

        async def all_arrive(sandbox: NetworkSandbox) -> None:
            with socket_in(sandbox.path, ":::53", udp=True, version=6) as server:
                server.settimeout(20)
                send()
                assert {server.recv(100).decode() for _ in routes} == {destination for _, destination in routes}

        send()
        mapping = PortMapping(protocol="udp", container_port=53, host_port=5353)
        for name in ("one", "again"):
            sandbox = await node.open(name, "six", ports=[mapping])
            await all_arrive(sandbox)
            if name == "one":
                await node.networks.close_sandbox(sandbox.container_id)
                send()
        in_namespace(host.inside, "nft", "flush", "ruleset")
        send()
        await node.networks.doctor.run_checks(repair=True)
        await all_arrive(sandbox)
        for client in clients:
            client.close()


async def test_sctp_ports() -> None:
    """Packets are built by hand: the test kernels forward SCTP, but not all of them provide SCTP sockets."""
    async with network_testbed() as node:
        mapping = PortMapping(protocol="sctp", container_port=38412, host_port=3868)
        one = await node.open("one", ports=[mapping])
        server, client = run_in_netns(one.path, sctp.raw_socket), run_in_netns(node.host.outside, sctp.raw_socket)
        with server, client:
            sctp.associate(client, server, node.host.address, 3868, 38412)


async def test_ephemeral_ports_and_conflicts() -> None:
    async with network_testbed() as node:
        one = await node.open("one", ports=[tcp(80), tcp(81)])
        ports = {(b[0].host_port) for b in one.ports.values() if b}
        assert len(ports) == 2
        used_port = int(ports.pop())
        with pytest.raises(ShoalError, match=f"Bind for 0.0.0.0:{used_port} failed: port is already allocated"):
            await node.open("two", ports=[tcp(80, 7777), tcp(80, used_port)])
        listening = socket.create_server(("", 7777))  # the failed attempt released 7777
        with listening, pytest.raises(ShoalError, match="port is already allocated"):
            await node.open("three", ports=[tcp(80, 7777)])
        assert len(node.networks.inspect("bridge").containers) == 1
        with pytest.raises(InvalidArgument, match="the address is not assigned to this host"):
            await node.open("four", ports=[tcp(80, 80, "192.0.2.1")])
        with pytest.raises(Unsupported, match="icmp"):
            await node.open("five", ports=[PortMapping(protocol="icmp", container_port=1)])


async def test_internal_networks_have_no_external_access() -> None:
    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="inner", internal=True))
        one, two = await node.open("one", "inner", ports=[tcp(80, 8080)]), await node.open("two", "inner")
        assert one.endpoints["inner"].gateway == ""
        assert one.ports == {"80/tcp": None}
        gateway = node.networks.inspect("inner").ipam.config[0].gateway
        in_namespace(one.path, "ip", "route", "add", "default", "via", gateway)
        async with greeter(two.path, "two"), greeter(node.host.outside, "out"):
            assert (await call_greeter(one.path, address(two, "inner")))[0] == "two"
            assert await is_unreachable(one.path, node.host.outside_address)


async def test_without_icc_only_published_ports_are_reached() -> None:
    async with network_testbed() as node:
        await node.networks.create(
            spec_with_subnet("apart", "10.99.0.0/24", options={"com.docker.network.bridge.enable_icc": "false"})
        )
        one, two = await node.open("one", "apart"), await node.open("two", "apart", ports=[tcp(80, 8080)])
        async with greeter(two.path, "two"), greeter(node.host.outside, "out"):
            assert await is_unreachable(one.path, address(two, "apart"))
            assert (await call_greeter(one.path, node.host.address, 8080))[0] == "two"
            assert (await call_greeter(one.path, node.host.outside_address))[0] == "out"


async def test_none_and_host_network_modes() -> None:
    async with network_testbed() as node:
        none, host = await node.open("none", "none"), await node.open("host", "host")
        assert "eth0" not in in_namespace(none.path, "ip", "-br", "link")
        assert "lo" in in_namespace(none.path, "ip", "-br", "link")
        assert host.path.stat().st_ino == node.host.inside.stat().st_ino
        assert list(node.networks.inspect("host").containers) == [host.container_id]


async def test_host_binding_option_sets_the_default_publish_address() -> None:
    async with network_testbed() as node:
        options = {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}
        await node.networks.create(NetworkSpec(name="near", options=options))
        web = await node.open("web", "near", ports=[tcp(80, 8080)])
        assert [b.host_ip for b in web.ports["80/tcp"] or []] == ["127.0.0.1"]
        async with greeter(web.path, "web"):
            assert (await call_greeter(node.host.inside, "127.0.0.1", 8080))[0] == "web"
            assert await is_unreachable(node.host.outside, node.host.address, 8080)


async def test_container_address_is_preserved_without_masquerading() -> None:
    async with network_testbed() as node:
        options = {"com.docker.network.bridge.enable_ip_masquerade": "false"}
        await node.networks.create(spec_with_subnet("routed", "10.50.0.0/24", options=options))
        one = await node.open("one", "routed")
        in_namespace(node.host.outside, "ip", "route", "add", "10.50.0.0/24", "via", node.host.address)
        async with greeter(node.host.outside, "out"):
            assert await call_greeter(one.path, node.host.outside_address) == ("out", address(one, "routed"))


async def test_full_bridge_rejects_new_containers() -> None:
    """The kernel allows 1,023 ports per bridge."""
    async with network_testbed() as node:
        await node.open("one")
        inside = ("nsenter", f"--net={node.host.inside}", "ip")
        bridge = run(*inside, "-o", "link", "show", "type", "bridge").split(": ")[1]
        commands = [
            f"link add a{n} master {bridge} type veth peer b{n}\nlink set b{n} master {bridge}\n" for n in range(511)
        ]
        run(*inside, "-batch", "-", stdin="".join(commands))
        with pytest.raises(Conflict, match="kernel limit of 1,023 bridge ports on this node"):
            await node.open("two")
        run(*inside, "link", "del", "a0")
        await node.open("two")
