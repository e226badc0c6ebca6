"""Tests network isolation between containers by sending raw frames from inside them."""

import asyncio
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from ipaddress import ip_address

import pytest

from common.model import NetworkSpec
from common.protocol.wire import Peer
from tests.harness.frames import (
    ARP,
    BROADCAST_MAC,
    IPV4,
    IPV6,
    arp_reply,
    frame,
    neighbor_advertisement,
    router_advertisement,
    send,
    udp,
)
from tests.harness.netns import in_namespace, socket_in
from tests.harness.networks import (
    NetworkTestbed,
    address,
    address6,
    network_testbed,
    spec_with_subnet,
    static_attachment,
    tcp,
)
from worker.network.base import LocalNodeInfo, PortMapping, Sandbox
from worker.network.doctor import doctor
from worker.network.model.ipam import derive_mac

ALLOW_SPOOFING_OPTION = "shoal.bridge.allow_spoofing"


def mac(sandbox: Sandbox, network: str) -> str:
    return sandbox.endpoints[network].mac_address


def link_local(mac: str) -> str:
    words = mac.split(":")
    return f"fe80::{int(words[0], 16) ^ 2:02x}{words[1]}:{words[2]}ff:fe{words[3]}:{words[4]}{words[5]}"


async def receive_until_marker(sock: socket.socket, send_last: bytes, by: tuple[Sandbox, bytes]) -> list[bytes]:
    """Send the legitimate frame in `by` (sandbox, frame) until `sock` receives `send_last`, and return what arrived before it."""
    found: list[bytes] = []
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(30):
        while not found or found[-1] != send_last:
            send(by[0].path, "eth0", by[1])
            try:
                async with asyncio.timeout(0.1):
                    found.append(await loop.sock_recv(sock, 2000))
            except TimeoutError:
                continue
    return found[:-1]


@asynccontextmanager
async def three_sandboxes(
    spec: NetworkSpec, **options: object
) -> AsyncIterator[tuple[NetworkTestbed, Sequence[Sandbox]]]:
    async with network_testbed() as here:
        await here.networks.create(spec)
        yield here, [await here.open(name, spec.name, **options) for name in ("thief", "victim", "friend")]


async def test_spoofed_ip_and_mac_addresses_are_dropped() -> None:
    spec = spec_with_subnet("net", "10.99.0.0/24", enable_ipv6=True)
    async with three_sandboxes(spec) as (_, (thief, victim, friend)):
        own, his, other = (mac(box, "net") for box in (thief, victim, friend))
        for version, kind, of in ((4, IPV4, address), (6, IPV6, address6)):
            me, him, third = (of(box, "net") for box in (thief, victim, friend))
            stranger = "192.0.2.1" if version == 4 else "2001:db8::1"
            with socket_in(victim.path, f"{'0.0.0.0' if version == 4 else '::'}:99", udp=True, version=version) as sock:
                forged = [
                    frame(own, his, kind, udp(third, him, 99, b"another's address")),
                    frame(own, his, kind, udp(stranger, him, 99, b"nobody's address")),
                    frame(other, his, kind, udp(third, him, 99, b"another's MAC and address")),
                    frame(other, his, kind, udp(me, him, 99, b"another's MAC")),
                ]
                send(thief.path, "eth0", *forged)
                honest = frame(own, his, kind, udp(me, him, 99, b"I am who I am"))
                assert await receive_until_marker(sock, b"I am who I am", (thief, honest)) == []


async def test_forged_arp_and_ndp_messages_are_dropped() -> None:
    spec = spec_with_subnet("net", "10.99.0.0/24", enable_ipv6=True)
    async with three_sandboxes(spec) as (here, (thief, victim, friend)):
        own, his = mac(thief, "net"), mac(victim, "net")
        for command in (
            ["busybox", "ping", "-c1", "-W2", address(friend, "net")],
            ["busybox", "ping", "-c1", "-W2", address6(friend, "net")],
        ):
            in_namespace(victim.path, *command)

        def neighbours() -> set[tuple[str, str]]:
            lines = in_namespace(victim.path, "ip", "neigh").splitlines()
            return {(words[0], words[4]) for line in lines if "lladdr" in line for words in [line.split()]}

        before = neighbours()
        routes = in_namespace(victim.path, "ip", "-6", "route")
        gateway4 = victim.endpoints["net"].gateway
        third4, third6 = address(friend, "net"), address6(friend, "net")
        local = link_local(own)
        send(
            thief.path,
            "eth0",
            *(frame(own, his, ARP, arp_reply(own, ip, his, address(victim, "net"))) for ip in (gateway4, third4)),
            frame(own, BROADCAST_MAC, ARP, arp_reply(mac(friend, "net"), third4, his, address(victim, "net"))),
            frame(mac(friend, "net"), BROADCAST_MAC, ARP, arp_reply(own, third4, his, address(victim, "net"))),
            *(
                frame(own, his, IPV6, neighbor_advertisement(source, third6, own, target))
                for source in (address6(thief, "net"), local, third6)
                for target in (address6(victim, "net"), "ff02::1")
            ),
            *(
                frame(own, "33:33:00:00:00:01", IPV6, router_advertisement(source, "2001:db8:bad::"))
                for source in (local, "fe80::1")
            ),
        )
        with socket_in(victim.path, "0.0.0.0:99", udp=True) as sock:
            honest = frame(own, his, IPV4, udp(address(thief, "net"), address(victim, "net"), 99, b"done"))
            await receive_until_marker(sock, b"done", (thief, honest))
        assert before <= neighbours() | {(third6, mac(friend, "net"))}
        assert all(lladdr != own for ip, lladdr in neighbours() if ip in (gateway4, third4, third6))
        assert in_namespace(victim.path, "ip", "-6", "route") == routes
        assert here.networks.stats(friend.container_id)


async def test_spoofing_is_allowed_if_privileged_or_enabled_on_network() -> None:
    """Spoofing is allowed for a privileged container, which controls its host anyway, and on networks that opt in."""
    for spec, options in (
        (spec_with_subnet("net", "10.99.0.0/24"), {"privileged": True}),
        (spec_with_subnet("net", "10.99.0.0/24", options={ALLOW_SPOOFING_OPTION: "true"}), {}),
    ):
        async with three_sandboxes(spec, **options) as (_, (router, victim, _)):
            with socket_in(victim.path, "0.0.0.0:99", udp=True) as sock:
                forwarded = udp("192.0.2.1", address(victim, "net"), 99, b"forwarded")
                await receive_until_marker(
                    sock, b"forwarded", (router, frame(mac(router, "net"), mac(victim, "net"), IPV4, forwarded))
                )


async def test_other_networks_and_loopback_ports_are_unreachable() -> None:
    async with network_testbed() as here:
        for name, net in (("one", "10.99.1.0/24"), ("two", "10.99.2.0/24")):
            await here.networks.create(spec_with_subnet(name, net))
        thief = await here.open("thief", "one")
        on_loopback = PortMapping(protocol="udp", container_port=99, host_port=9999, host_ip="127.0.0.1")
        everywhere = PortMapping(protocol="udp", container_port=99, host_port=9998)
        victim = await here.open("victim", "two", ports=[on_loopback, everywhere])
        bridge = str(derive_mac(ip_address("10.99.1.1")))
        own, me, him = mac(thief, "one"), address(thief, "one"), address(victim, "two")
        with socket_in(victim.path, "0.0.0.0:99", udp=True) as sock:
            for source in (me, "10.99.2.9", "127.0.0.1", "10.99.2.1", here.host.address):
                send(
                    thief.path,
                    "eth0",
                    frame(own, bridge, IPV4, udp(source, him, 99, b"across")),
                    frame(own, bridge, IPV4, udp(source, "127.0.0.1", 9999, b"loopback")),
                    frame(own, bridge, IPV4, udp(source, "127.0.0.1", 9998, b"loopback")),
                )
            published = frame(own, bridge, IPV4, udp(me, here.host.address, 9998, b"published"))
            assert await receive_until_marker(sock, b"published", (thief, published)) == []


async def test_an_internal_network_reaches_nothing_outside() -> None:
    async with network_testbed() as here:
        await here.networks.create(spec_with_subnet("inside", "10.99.1.0/24", internal=True))
        await here.networks.create(spec_with_subnet("other", "10.99.2.0/24"))
        thief, honest = await here.open("thief", "inside"), await here.open("honest", "other")
        public = await here.open(
            "public", "other", ports=[PortMapping(protocol="udp", container_port=99, host_port=99)]
        )
        bridge = str(derive_mac(ip_address("10.99.1.1")))
        own, me = mac(thief, "inside"), address(thief, "inside")
        places = {
            here.host.outside_address: socket_in(here.host.outside, "0.0.0.0:98", udp=True),
            address(public, "other"): socket_in(public.path, "0.0.0.0:98", udp=True),
            here.host.address: socket_in(here.host.inside, "0.0.0.0:98", udp=True),
        }
        published = socket_in(public.path, "0.0.0.0:99", udp=True)
        try:
            for target in (*places, here.host.address):
                for port in (98, 99):
                    send(thief.path, "eth0", frame(own, bridge, IPV4, udp(me, target, port, b"from inside")))
            gateway = derive_mac(ip_address("10.99.2.1"))
            right = (mac(honest, "other"), str(gateway), IPV4)
            for target, sock in places.items():
                if target == address(public, "other"):
                    right = (mac(honest, "other"), mac(public, "other"), IPV4)
                good = frame(*right, udp(address(honest, "other"), target, 98, b"from outside"))
                assert await receive_until_marker(sock, b"from outside", (honest, good)) == [], target
                right = (mac(honest, "other"), str(gateway), IPV4)
            good = frame(*right, udp(address(honest, "other"), here.host.address, 99, b"from outside"))
            assert await receive_until_marker(published, b"from outside", (honest, good)) == []
        finally:
            for sock in (*places.values(), published):
                sock.close()


async def test_containers_cannot_inject_packets_into_vxlan_tunnels() -> None:
    """Packets sent to another node's VXLAN port would be masqueraded and appear to come from this host."""
    async with network_testbed() as here:
        await here.networks.create(spec_with_subnet("net", "10.99.1.0/24"))
        thief = await here.open("thief", "net", ports=[tcp(80, 8080)])
        here.plane.place = LocalNodeInfo("me", here.host.address)
        peer = Peer(
            network_id="app", node_id="other", host=here.host.outside_address, port=4790, addresses=["10.0.0.5"]
        )
        await here.networks.set_peers([peer])
        to = (mac(thief, "net"), str(derive_mac(ip_address("10.99.1.1"))), IPV4)
        me = address(thief, "net")
        tunnel = socket_in(here.host.outside, "0.0.0.0:4790", udp=True)
        plain = socket_in(here.host.outside, "0.0.0.0:98", udp=True)
        with tunnel, plain:
            send(thief.path, "eth0", frame(*to, udp(me, here.host.outside_address, 4790, b"let me in")))
            good = frame(*to, udp(me, here.host.outside_address, 98, b"hello"))
            assert await receive_until_marker(plain, b"hello", (thief, good)) == []
            assert await has_no_data(tunnel)
            await here.networks.set_peers([])
            good = frame(*to, udp(me, here.host.outside_address, 4790, b"no tunnel any more"))
            assert await receive_until_marker(tunnel, b"no tunnel any more", (thief, good)) == []


async def has_no_data(sock: socket.socket) -> bool:
    try:
        sock.recv(2000)
    except BlockingIOError:
        return True
    return False


async def test_doctor_repairs_antispoofing_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "RECHECK_DELAY", 0.01)
    async with network_testbed() as here:
        await here.networks.create(spec_with_subnet("net", "10.99.0.0/24", enable_ipv6=True))
        await here.open("box", "net")
        table = here.settings.nft_table
        assert [*(await here.networks.diagnose((), repair=False))[1]] == []
        rules = here.rules()
        for command in ("flush set bridge {} own4", "flush chain bridge {} container", "delete table bridge {}"):
            in_namespace(here.host.inside, "nft", command.format(table))
            found = (await here.networks.diagnose((), repair=True))[1]
            assert found, command
            assert all(difference.repaired for difference in found)
            assert here.rules() == rules


async def test_antispoofing_rules_follow_container_lifecycle() -> None:
    async with network_testbed() as here:
        before = here.rules()
        await here.networks.create(spec_with_subnet("net", "10.99.0.0/24", enable_ipv6=True))
        box = await here.open("box", "net")
        other = await here.open("other")
        await here.networks.connect(other.container_id, static_attachment("net"))
        guards = [line for line in here.rules().splitlines() if "veth" in line]
        await here.restart([box.container_id, other.container_id])
        assert [line for line in here.rules().splitlines() if "veth" in line] == guards
        await here.networks.disconnect(other.container_id, "net")
        for one in (box, other):
            await here.networks.close(one.container_id)
        await here.networks.remove("net")
        assert here.rules() == before
