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
from worker.network.base import LocalNodeInfo, NetworkSandbox, PortMapping
from worker.network.doctor import doctor
from worker.network.model.ipam import derive_mac

ALLOW_SPOOFING_OPTION = "shoal.bridge.allow_spoofing"


def mac(sandbox: NetworkSandbox, network: str) -> str:
    return sandbox.endpoints[network].mac_address


def link_local(mac: str) -> str:
    fields = mac.split(":")
    return f"fe80::{int(fields[0], 16) ^ 2:02x}{fields[1]}:{fields[2]}ff:fe{fields[3]}:{fields[4]}{fields[5]}"


async def receive_until_marker(sock: socket.socket, marker: bytes, sender: tuple[NetworkSandbox, bytes]) -> list[bytes]:
    """Send the legitimate frame in `sender` (sandbox, frame) until `sock` receives `marker`, and return what arrived before it."""
    received: list[bytes] = []
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(30):
        while not received or received[-1] != marker:
            send(sender[0].path, "eth0", sender[1])
            try:
                async with asyncio.timeout(0.1):
                    received.append(await loop.sock_recv(sock, 2000))
            except TimeoutError:
                continue
    return received[:-1]


@asynccontextmanager
async def three_sandboxes(
    spec: NetworkSpec, **options: object
) -> AsyncIterator[tuple[NetworkTestbed, Sequence[NetworkSandbox]]]:
    async with network_testbed() as node:
        await node.networks.create(spec)
        yield node, [await node.open(name, spec.name, **options) for name in ("thief", "victim", "friend")]


async def test_spoofed_ip_and_mac_addresses_are_dropped() -> None:
    spec = spec_with_subnet("net", "10.99.0.0/24", enable_ipv6=True)
    async with three_sandboxes(spec) as (_, (attacker, victim, friend)):
        attacker_mac, victim_mac, friend_mac = (mac(box, "net") for box in (attacker, victim, friend))
        for version, kind, address_of in ((4, IPV4, address), (6, IPV6, address6)):
            attacker_ip, victim_ip, friend_ip = (address_of(box, "net") for box in (attacker, victim, friend))
            foreign_ip = "192.0.2.1" if version == 4 else "2001:db8::1"
            with socket_in(victim.path, f"{'0.0.0.0' if version == 4 else '::'}:99", udp=True, version=version) as sock:
                forged = [
                    frame(attacker_mac, victim_mac, kind, udp(friend_ip, victim_ip, 99, b"another's address")),
                    frame(attacker_mac, victim_mac, kind, udp(foreign_ip, victim_ip, 99, b"nobody's address")),
                    frame(friend_mac, victim_mac, kind, udp(friend_ip, victim_ip, 99, b"another's MAC and address")),
                    frame(friend_mac, victim_mac, kind, udp(attacker_ip, victim_ip, 99, b"another's MAC")),
                ]
                send(attacker.path, "eth0", *forged)
                honest = frame(attacker_mac, victim_mac, kind, udp(attacker_ip, victim_ip, 99, b"I am who I am"))
                assert await receive_until_marker(sock, b"I am who I am", (attacker, honest)) == []


async def test_forged_arp_and_ndp_messages_are_dropped() -> None:
    spec = spec_with_subnet("net", "10.99.0.0/24", enable_ipv6=True)
    async with three_sandboxes(spec) as (node, (attacker, victim, friend)):
        attacker_mac, victim_mac = mac(attacker, "net"), mac(victim, "net")
        for command in (
            ["busybox", "ping", "-c1", "-W2", address(friend, "net")],
            ["busybox", "ping", "-c1", "-W2", address6(friend, "net")],
        ):
            in_namespace(victim.path, *command)

        def neighbours() -> set[tuple[str, str]]:
            lines = in_namespace(victim.path, "ip", "neigh").splitlines()
            return {(fields[0], fields[4]) for line in lines if "lladdr" in line for fields in [line.split()]}

        before = neighbours()
        routes = in_namespace(victim.path, "ip", "-6", "route")
        gateway4 = victim.endpoints["net"].gateway
        third4, third6 = address(friend, "net"), address6(friend, "net")
        local = link_local(attacker_mac)
        send(
            attacker.path,
            "eth0",
            *(
                frame(attacker_mac, victim_mac, ARP, arp_reply(attacker_mac, ip, victim_mac, address(victim, "net")))
                for ip in (gateway4, third4)
            ),
            frame(
                attacker_mac,
                BROADCAST_MAC,
                ARP,
                arp_reply(mac(friend, "net"), third4, victim_mac, address(victim, "net")),
            ),
            frame(
                mac(friend, "net"),
                BROADCAST_MAC,
                ARP,
                arp_reply(attacker_mac, third4, victim_mac, address(victim, "net")),
            ),
            *(
                frame(attacker_mac, victim_mac, IPV6, neighbor_advertisement(source, third6, attacker_mac, target))
                for source in (address6(attacker, "net"), local, third6)
                for target in (address6(victim, "net"), "ff02::1")
            ),
            *(
                frame(attacker_mac, "33:33:00:00:00:01", IPV6, router_advertisement(source, "2001:db8:bad::"))
                for source in (local, "fe80::1")
            ),
        )
        with socket_in(victim.path, "0.0.0.0:99", udp=True) as sock:
            honest = frame(
                attacker_mac, victim_mac, IPV4, udp(address(attacker, "net"), address(victim, "net"), 99, b"done")
            )
            await receive_until_marker(sock, b"done", (attacker, honest))
        assert before <= neighbours() | {(third6, mac(friend, "net"))}
        assert all(lladdr != attacker_mac for ip, lladdr in neighbours() if ip in (gateway4, third4, third6))
        assert in_namespace(victim.path, "ip", "-6", "route") == routes
        assert node.networks.interface_stats(friend.container_id)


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
    async with network_testbed() as node:
        for name, net in (("one", "10.99.1.0/24"), ("two", "10.99.2.0/24")):
            await node.networks.create(spec_with_subnet(name, net))
        attacker = await node.open("thief", "one")
        on_loopback = PortMapping(protocol="udp", container_port=99, host_port=9999, host_ip="127.0.0.1")
        everywhere = PortMapping(protocol="udp", container_port=99, host_port=9998)
        victim = await node.open("victim", "two", ports=[on_loopback, everywhere])
        bridge = str(derive_mac(ip_address("10.99.1.1")))
        attacker_mac, attacker_ip, victim_ip = mac(attacker, "one"), address(attacker, "one"), address(victim, "two")
        with socket_in(victim.path, "0.0.0.0:99", udp=True) as sock:
            for source in (attacker_ip, "10.99.2.9", "127.0.0.1", "10.99.2.1", node.host.address):
                send(
                    attacker.path,
                    "eth0",
                    frame(attacker_mac, bridge, IPV4, udp(source, victim_ip, 99, b"across")),
                    frame(attacker_mac, bridge, IPV4, udp(source, "127.0.0.1", 9999, b"loopback")),
                    frame(attacker_mac, bridge, IPV4, udp(source, "127.0.0.1", 9998, b"loopback")),
                )
            published = frame(attacker_mac, bridge, IPV4, udp(attacker_ip, node.host.address, 9998, b"published"))
            assert await receive_until_marker(sock, b"published", (attacker, published)) == []


async def test_an_internal_network_reaches_nothing_outside() -> None:
    async with network_testbed() as node:
        await node.networks.create(spec_with_subnet("inside", "10.99.1.0/24", internal=True))
        await node.networks.create(spec_with_subnet("other", "10.99.2.0/24"))
        attacker, honest = await node.open("thief", "inside"), await node.open("honest", "other")
        public = await node.open(
            "public", "other", ports=[PortMapping(protocol="udp", container_port=99, host_port=99)]
        )
        bridge = str(derive_mac(ip_address("10.99.1.1")))
        attacker_mac, attacker_ip = mac(attacker, "inside"), address(attacker, "inside")
        listeners = {
            node.host.outside_address: socket_in(node.host.outside, "0.0.0.0:98", udp=True),
            address(public, "other"): socket_in(public.path, "0.0.0.0:98", udp=True),
            node.host.address: socket_in(node.host.inside, "0.0.0.0:98", udp=True),
        }
        published = socket_in(public.path, "0.0.0.0:99", udp=True)
        try:
            for target in (*listeners, node.host.address):
                for port in (98, 99):
                    send(
                        attacker.path,
                        "eth0",
                        frame(attacker_mac, bridge, IPV4, udp(attacker_ip, target, port, b"from inside")),
                    )
            gateway = derive_mac(ip_address("10.99.2.1"))
            header = (mac(honest, "other"), str(gateway), IPV4)
            for target, sock in listeners.items():
                if target == address(public, "other"):
                    header = (mac(honest, "other"), mac(public, "other"), IPV4)
                good = frame(*header, udp(address(honest, "other"), target, 98, b"from outside"))
                assert await receive_until_marker(sock, b"from outside", (honest, good)) == [], target
                header = (mac(honest, "other"), str(gateway), IPV4)
            good = frame(*header, udp(address(honest, "other"), node.host.address, 99, b"from outside"))
            assert await receive_until_marker(published, b"from outside", (honest, good)) == []
        finally:
            for sock in (*listeners.values(), published):
                sock.close()


async def test_containers_cannot_inject_packets_into_vxlan_tunnels() -> None:
    """Packets sent to another node's VXLAN port would be masqueraded and appear to come from this host."""
    async with network_testbed() as node:
        await node.networks.create(spec_with_subnet("net", "10.99.1.0/24"))
        attacker = await node.open("thief", "net", ports=[tcp(80, 8080)])
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        peer = Peer(
            network_id="app", node_id="other", host=node.host.outside_address, port=4790, addresses=["10.0.0.5"]
        )
        await node.networks.set_peers([peer])
        header = (mac(attacker, "net"), str(derive_mac(ip_address("10.99.1.1"))), IPV4)
        attacker_ip = address(attacker, "net")
        tunnel = socket_in(node.host.outside, "0.0.0.0:4790", udp=True)
        plain = socket_in(node.host.outside, "0.0.0.0:98", udp=True)
        with tunnel, plain:
            send(attacker.path, "eth0", frame(*header, udp(attacker_ip, node.host.outside_address, 4790, b"let me in")))
            good = frame(*header, udp(attacker_ip, node.host.outside_address, 98, b"hello"))
            assert await receive_until_marker(plain, b"hello", (attacker, good)) == []
            assert await has_no_data(tunnel)
            await node.networks.set_peers([])
            good = frame(*header, udp(attacker_ip, node.host.outside_address, 4790, b"no tunnel any more"))
            assert await receive_until_marker(tunnel, b"no tunnel any more", (attacker, good)) == []


async def has_no_data(sock: socket.socket) -> bool:
    try:
        sock.recv(2000)
    except BlockingIOError:
        return True
    return False


async def test_doctor_repairs_antispoofing_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "RECHECK_DELAY", 0.01)
    async with network_testbed() as node:
        await node.networks.create(spec_with_subnet("net", "10.99.0.0/24", enable_ipv6=True))
        await node.open("box", "net")
        table = node.settings.nft_table
        assert [*(await node.networks.diagnose((), repair=False))[1]] == []
        rules = node.rules()
        for command in ("flush set bridge {} own4", "flush chain bridge {} container", "delete table bridge {}"):
            in_namespace(node.host.inside, "nft", command.format(table))
            differences = (await node.networks.diagnose((), repair=True))[1]
            assert differences, command
            assert all(difference.repaired for difference in differences)
            assert node.rules() == rules


async def test_antispoofing_rules_follow_container_lifecycle() -> None:
    async with network_testbed() as node:
        before = node.rules()
        await node.networks.create(spec_with_subnet("net", "10.99.0.0/24", enable_ipv6=True))
        box = await node.open("box", "net")
        other = await node.open("other")
        await node.networks.connect(other.container_id, static_attachment("net"))
        rules = sorted(line for line in node.rules().splitlines() if "veth" in line)
        await node.restart([box.container_id, other.container_id])
        assert sorted(line for line in node.rules().splitlines() if "veth" in line) == rules
        await node.networks.disconnect(other.container_id, "net")
        for sandbox in (box, other):
            await node.networks.close_sandbox(sandbox.container_id)
        await node.networks.remove("net")
        assert node.rules() == before
