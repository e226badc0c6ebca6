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
from worker.network.base import PortMapping, Sandbox


async def test_containers_reach_each_other_the_host_and_the_outside() -> None:
    async with network_testbed() as here:
        one, two = await here.open("one"), await here.open("two")
        gateway = one.endpoints["bridge"].gateway
        async with greeter(two.path, "two"), greeter(here.host.inside, "host"), greeter(here.host.outside, "out"):
            assert await call_greeter(one.path, address(two)) == ("two", address(one))
            assert await call_greeter(one.path, gateway) == ("host", address(one))
            assert await call_greeter(one.path, here.host.outside_address) == ("out", here.host.address)


async def test_published_port_is_reachable_from_outside_host_and_containers() -> None:
    async with network_testbed() as here:
        await here.networks.create(NetworkSpec(name="other"))
        web = await here.open("web", ports=[tcp(80, 8080)])
        neighbour, stranger = await here.open("neighbour"), await here.open("stranger", "other")
        gateway = web.endpoints["bridge"].gateway
        async with greeter(web.path, "web"):
            outside = await call_greeter(here.host.outside, here.host.address, 8080)
            assert outside == ("web", here.host.outside_address), "the client address is preserved"
            for path in (here.host.inside, neighbour.path, stranger.path, web.path):
                assert (await call_greeter(path, here.host.address, 8080))[0] == "web"
            assert (await call_greeter(here.host.inside, "127.0.0.1", 8080))[0] == "web"
            assert (await call_greeter(neighbour.path, gateway, 8080))[0] == "web"
        await here.networks.close(web.container_id)
        assert await is_unreachable(here.host.outside, here.host.address, 8080)


async def test_ports_of_ipv6_networks() -> None:
    async with network_testbed() as here:
        await here.networks.create(NetworkSpec(name="six", enable_ipv6=True))
        web = await here.open("web", "six", ports=[tcp(80, 8080)])
        peer = await here.open("peer", "six")
        bindings = [b.host_ip for b in web.ports["80/tcp"] or []]
        assert bindings == ["0.0.0.0", "::"]
        async with greeter(web.path, "web", version=6), greeter(here.host.outside, "out", version=6):
            assert await call_greeter(peer.path, address6(web, "six")) == ("web", address6(peer, "six"))
            assert await call_greeter(here.host.outside, here.host.address6, 8080) == (
                "web",
                here.host.outside_address6,
            )
            assert (await call_greeter(peer.path, here.host.address6, 8080))[0] == "web"
            assert (await call_greeter(here.host.inside, here.host.address6, 8080))[0] == "web"
            with pytest.raises(ConnectionRefusedError):  # refused immediately, so clients fall back to 127.0.0.1
                await call_greeter(here.host.inside, "::1", 8080)
            assert await call_greeter(peer.path, here.host.outside_address6) == ("out", here.host.address6)


async def test_networks_are_isolated_from_each_other_and_from_routed_traffic() -> None:
    async with network_testbed() as here:
        await here.networks.create(NetworkSpec(name="other"))
        web, stranger = await here.open("web", ports=[tcp(80, 8080)]), await here.open("stranger", "other")
        subnet_of_web = web.endpoints["bridge"].gateway.rsplit(".", 2)[0] + ".0.0/16"
        in_namespace(here.host.outside, "ip", "route", "add", subnet_of_web, "via", here.host.address)
        async with greeter(web.path, "web"), greeter(web.path, "hidden", 81):
            assert await is_unreachable(stranger.path, address(web))
            assert await is_unreachable(here.host.outside, address(web))
            assert await is_unreachable(here.host.outside, address(web), 81)
            assert (await call_greeter(here.host.outside, here.host.address, 8080))[0] == "web"


async def test_port_bound_to_one_host_address_is_unreachable_on_others() -> None:
    async with network_testbed() as here:
        web = await here.open("web", ports=[tcp(80, 8080, "127.0.0.1")])
        async with greeter(web.path, "web"):
            assert (await call_greeter(here.host.inside, "127.0.0.1", 8080))[0] == "web"
            assert await is_unreachable(here.host.outside, here.host.address, 8080)
            assert await is_unreachable(here.host.inside, here.host.address, 8080)


def route_loopback_via(path: Path, gateway: str) -> None:
    """Route the namespace's traffic for 127.0.0.9 to `gateway`."""
    in_namespace(path, "ip", "route", "del", "127.0.0.0/8", "dev", "lo", "table", "local")
    in_namespace(path, "ip", "route", "add", "127.0.0.9/32", "via", gateway)
    in_namespace(path, "sysctl", "-qw", "net.ipv4.conf.all.route_localnet=1")


async def test_host_loopback_is_closed_to_containers_and_neighbours() -> None:
    async with network_testbed() as here:
        web, one = await here.open("web", ports=[tcp(80, 8080, "127.0.0.9")]), await here.open("one")
        route_loopback_via(one.path, one.endpoints["bridge"].gateway)
        route_loopback_via(here.host.outside, here.host.address)
        async with greeter(here.host.inside, "secret", 99), greeter(web.path, "web"):
            assert await is_unreachable(one.path, "127.0.0.9", 99)
            assert await is_unreachable(one.path, "127.0.0.9", 8080)
            for port in (99, 8080):  # a host process and a published port
                assert await is_unreachable(here.host.outside, "127.0.0.9", port)
            assert (await call_greeter(here.host.inside, "127.0.0.9", 8080))[0] == "web"


async def test_udp_ports() -> None:
    async with network_testbed() as here:
        mapping = PortMapping(protocol="udp", container_port=53, host_port=5353)
        one = await here.open("one", ports=[mapping])
        server, client = socket_in(one.path, "0.0.0.0:53", udp=True), socket_in(here.host.outside, udp=True)
        with server, client:
            client.settimeout(20)
            server.settimeout(20)
            client.connect((here.host.address, 5353))
            client.send(b"question")
            data, peer = server.recvfrom(100)
            server.sendto(data + b" answered", peer)
            assert client.recv(100) == b"question answered"
            server.setblocking(False)
            with socket_in(here.host.inside, udp=True, version=6) as local:
                loop = asyncio.get_running_loop()
                for question in (b"to localhost", b"again"):
                    local.sendto(question, ("::1", 5353))
                    async with asyncio.timeout(20):
                        data, peer = await loop.sock_recvfrom(server, 100)
                        await loop.sock_sendto(server, data + b" answered", peer)
                        assert await loop.sock_recvfrom(local, 100) == (question + b" answered", ("::1", 5353, 0, 0))
        with socket_in(here.host.inside, udp=True, version=6) as other:
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            with pytest.raises(OSError, match="in use"):
                other.bind(("::1", 5353))
        await here.networks.close(one.container_id)
        socket_in(here.host.inside, ":::5353", udp=True, version=6).close()


async def test_udp_flows_that_predate_the_port_mapping_are_delivered() -> None:
    """A continuous sender has one conntrack flow, which the kernel keeps routing like its first datagram."""
    async with network_testbed() as here:
        await here.networks.create(NetworkSpec(name="six", enable_ipv6=True))
        host = here.host
        ways = ((host.outside, host.address), (host.outside, host.address6), (host.inside, "127.0.0.1"))
        clients = [socket_in(path, udp=True, version=6 if ":" in to else 4) for path, to in ways]

        def send() -> None:
            for client, (_, to) in zip(clients, ways, strict=True):
                client.sendto(to.encode(), (to, 5353))

        async def all_arrive(box: Sandbox) -> None:
            with socket_in(box.path, ":::53", udp=True, version=6) as server:
                server.settimeout(20)
                send()
                assert {server.recv(100).decode() for _ in ways} == {to for _, to in ways}

        send()
        mapping = PortMapping(protocol="udp", container_port=53, host_port=5353)
        for name in ("one", "again"):
            box = await here.open(name, "six", ports=[mapping])
            await all_arrive(box)
            if name == "one":
                await here.networks.close(box.container_id)
                send()
        in_namespace(host.inside, "nft", "flush", "ruleset")
        send()
        await here.networks.doctor.run_checks(repair=True)
        await all_arrive(box)
        for client in clients:
            client.close()


async def test_sctp_ports() -> None:
    """Packets are built by hand: the test kernels forward SCTP, but not all of them provide SCTP sockets."""
    async with network_testbed() as here:
        mapping = PortMapping(protocol="sctp", container_port=38412, host_port=3868)
        one = await here.open("one", ports=[mapping])
        server, client = run_in_netns(one.path, sctp.raw_socket), run_in_netns(here.host.outside, sctp.raw_socket)
        with server, client:
            sctp.associate(client, server, here.host.address, 3868, 38412)


async def test_ephemeral_ports_and_conflicts() -> None:
    async with network_testbed() as here:
        one = await here.open("one", ports=[tcp(80), tcp(81)])
        ports = {(b[0].host_port) for b in one.ports.values() if b}
        assert len(ports) == 2
        taken = int(ports.pop())
        with pytest.raises(ShoalError, match=f"Bind for 0.0.0.0:{taken} failed: port is already allocated"):
            await here.open("two", ports=[tcp(80, 7777), tcp(80, taken)])
        listening = socket.create_server(("", 7777))  # the failed attempt released 7777
        with listening, pytest.raises(ShoalError, match="port is already allocated"):
            await here.open("three", ports=[tcp(80, 7777)])
        assert len(here.networks.inspect("bridge").containers) == 1
        with pytest.raises(InvalidArgument, match="the address is not assigned to this host"):
            await here.open("four", ports=[tcp(80, 80, "192.0.2.1")])
        with pytest.raises(Unsupported, match="icmp"):
            await here.open("five", ports=[PortMapping(protocol="icmp", container_port=1)])


async def test_internal_networks_have_no_external_access() -> None:
    async with network_testbed() as here:
        await here.networks.create(NetworkSpec(name="inner", internal=True))
        one, two = await here.open("one", "inner", ports=[tcp(80, 8080)]), await here.open("two", "inner")
        assert one.endpoints["inner"].gateway == ""
        assert one.ports == {"80/tcp": None}
        gateway = here.networks.inspect("inner").ipam.config[0].gateway
        in_namespace(one.path, "ip", "route", "add", "default", "via", gateway)
        async with greeter(two.path, "two"), greeter(here.host.outside, "out"):
            assert (await call_greeter(one.path, address(two, "inner")))[0] == "two"
            assert await is_unreachable(one.path, here.host.outside_address)


async def test_without_icc_only_published_ports_are_reached() -> None:
    async with network_testbed() as here:
        await here.networks.create(
            spec_with_subnet("apart", "10.99.0.0/24", options={"com.docker.network.bridge.enable_icc": "false"})
        )
        one, two = await here.open("one", "apart"), await here.open("two", "apart", ports=[tcp(80, 8080)])
        async with greeter(two.path, "two"), greeter(here.host.outside, "out"):
            assert await is_unreachable(one.path, address(two, "apart"))
            assert (await call_greeter(one.path, here.host.address, 8080))[0] == "two"
            assert (await call_greeter(one.path, here.host.outside_address))[0] == "out"


async def test_none_and_host_network_modes() -> None:
    async with network_testbed() as here:
        none, host = await here.open("none", "none"), await here.open("host", "host")
        assert "eth0" not in in_namespace(none.path, "ip", "-br", "link")
        assert "lo" in in_namespace(none.path, "ip", "-br", "link")
        assert host.path.stat().st_ino == here.host.inside.stat().st_ino
        assert list(here.networks.inspect("host").containers) == [host.container_id]


async def test_host_binding_option_sets_the_default_publish_address() -> None:
    async with network_testbed() as here:
        options = {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}
        await here.networks.create(NetworkSpec(name="near", options=options))
        web = await here.open("web", "near", ports=[tcp(80, 8080)])
        assert [b.host_ip for b in web.ports["80/tcp"] or []] == ["127.0.0.1"]
        async with greeter(web.path, "web"):
            assert (await call_greeter(here.host.inside, "127.0.0.1", 8080))[0] == "web"
            assert await is_unreachable(here.host.outside, here.host.address, 8080)


async def test_container_address_is_preserved_without_masquerading() -> None:
    async with network_testbed() as here:
        options = {"com.docker.network.bridge.enable_ip_masquerade": "false"}
        await here.networks.create(spec_with_subnet("routed", "10.50.0.0/24", options=options))
        one = await here.open("one", "routed")
        in_namespace(here.host.outside, "ip", "route", "add", "10.50.0.0/24", "via", here.host.address)
        async with greeter(here.host.outside, "out"):
            assert await call_greeter(one.path, here.host.outside_address) == ("out", address(one, "routed"))


async def test_full_bridge_rejects_new_containers() -> None:
    """The kernel allows 1,023 ports per bridge."""
    async with network_testbed() as here:
        await here.open("one")
        inside = ("nsenter", f"--net={here.host.inside}", "ip")
        bridge = run(*inside, "-o", "link", "show", "type", "bridge").split(": ")[1]
        ends = [
            f"link add a{n} master {bridge} type veth peer b{n}\nlink set b{n} master {bridge}\n" for n in range(511)
        ]
        run(*inside, "-batch", "-", stdin="".join(ends))
        with pytest.raises(Conflict, match="kernel limit of 1,023 bridge ports on this node"):
            await here.open("two")
        run(*inside, "link", "del", "a0")
        await here.open("two")
