"""Tests that a new server or a development node does not route for the neighbors on its uplinks, if Shoal has turned forwarding on."""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import pytest

from common.model import NetworkSpec
from shoal.install import teardown
from shoal.install.forwarding import plan_closed_forwarding
from tests.harness.daemon import daemon
from tests.harness.machine import run
from tests.harness.netns import call_greeter, greeter, in_namespace
from tests.harness.networks import NetworkTestbed, network_testbed, tcp
from tests.harness.wait import eventually
from worker.network.doctor import host_watcher, open_forwarding
from worker.network.firewall import declared_forwarding, host_forwarding
from worker.network.firewall.closed_forwarding import close_forwarding

GUEST = "10.215.0.2"
GUEST6 = "fd00:215::2"


@pytest.fixture(autouse=True)
def _ignore_sysctl_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(declared_forwarding, "_read_sysctl_files", lambda _: ())


def shell(namespace: Path, script: str) -> str:
    return in_namespace(namespace, "sh", "-ec", script).strip()


@contextmanager
def plug_in_guest(node: NetworkTestbed, bridge: str) -> Iterator[Path]:
    name = f"{node.host.names[0]}-guest"
    run("ip", "netns", "add", name)
    try:
        shell(node.host.inside, f"ip link add vnet0 up master {bridge} type veth peer name eth0 netns {name}")
        run("ip", "-n", name, "link", "set", "eth0", "up")
        yield Path("/run/netns") / name
    finally:
        run("ip", "netns", "del", name)


@asynccontextmanager
async def laptop(*, dev: bool = True) -> AsyncIterator[tuple[NetworkTestbed, Path]]:
    """Provide a node with a virtual machine behind it, to which its neighbor has routes."""
    async with network_testbed(dev=dev) as node:
        await reboot(node, forwarding=0)
        addresses = "ip addr add 10.215.0.1/24 dev virbr0; ip addr add fd00:215::1/64 dev virbr0 nodad"
        shell(node.host.inside, f"ip link add virbr0 up type bridge; {addresses}")
        shell(node.host.outside, f"ip route add {GUEST} via {node.host.address}")
        shell(node.host.outside, f"ip route add {GUEST6} via {node.host.address6}")
        with plug_in_guest(node, "virbr0") as guest:
            shell(guest, f"ip addr add {GUEST}/24 dev eth0; ip route add default via 10.215.0.1")
            shell(guest, f"ip addr add {GUEST6}/64 dev eth0 nodad; ip route add default via fd00:215::1")
            async with greeter(guest, "guest"), greeter(node.host.outside, "far"):
                yield node, guest


async def reboot(node: NetworkTestbed, *, forwarding: int) -> None:
    await node.networks.shut_down()
    (node.settings.state / "network/forwarding.json").unlink()
    shell(node.host.inside, f"nft flush ruleset; sysctl net.ipv4.ip_forward={forwarding}")
    await node.restart_after_shutdown([])


async def can_reach(client: Path, address: str, port: int = 80, *, timeout: float = 5.0) -> bool:
    try:
        await call_greeter(client, address, port, timeout=timeout)
    except TimeoutError:
        return False
    return True


async def routes_for_neighbor(node: NetworkTestbed, address: str = GUEST) -> bool:
    return await can_reach(node.host.outside, address, timeout=0.5)


async def test_only_replies_and_redirected_connections_are_forwarded_from_the_uplink() -> None:
    async with laptop() as (node, guest):
        sandbox = await node.open("web", ports=[tcp(80, 8080)])
        redirect = f"type nat hook prerouting priority dstnat; tcp dport 2222 dnat to {GUEST}:80;"
        shell(node.host.inside, f"nft 'table ip other {{ chain prerouting {{ {redirect} }}; }}'")

        assert not await routes_for_neighbor(node)
        assert await can_reach(guest, node.host.outside_address)
        assert await can_reach(sandbox.path, node.host.outside_address)
        assert await can_reach(node.host.outside, node.host.address, 2222)
        async with greeter(sandbox.path, "web"):
            assert await can_reach(node.host.outside, node.host.address, 8080)
        assert await node.networks.doctor.run_checks() == []


async def test_each_ip_version_is_filtered_only_if_shoal_turned_it_on() -> None:
    async with laptop() as (node, guest), greeter(guest, "guest", 81, version=6):
        await reboot(node, forwarding=1)
        await node.networks.create(NetworkSpec(name="six", enable_ipv6=True))
        async with greeter(node.host.outside, "far", 81, version=6):
            assert await can_reach(guest, node.host.outside_address6, 81, timeout=15)
        assert not await can_reach(node.host.outside, GUEST6, 81, timeout=0.5)

        await node.restart([])
        assert await can_reach(node.host.outside, GUEST)


async def test_filter_outlives_the_daemon_and_returns_after_a_flush() -> None:
    async with laptop() as (node, _):
        await node.networks.shut_down()
        assert not await routes_for_neighbor(node)

        shell(node.host.inside, "nft flush ruleset")
        assert await can_reach(node.host.outside, GUEST)
        await node.restart_after_shutdown([])
        assert not await routes_for_neighbor(node)


@pytest.mark.parametrize("declared", [set(), {4}])
async def test_release_without_a_record_is_responsible_unless_a_sysctl_file_is(
    monkeypatch: pytest.MonkeyPatch, declared: set[int]
) -> None:
    async with laptop() as (node, _):
        monkeypatch.setattr(host_forwarding, "list_declared_versions", lambda: declared)
        (node.settings.state / "network/forwarding.json").unlink()
        await node.restart([])
        assert await can_reach(node.host.outside, GUEST, timeout=2) == bool(declared)


async def test_filter_follows_the_routes() -> None:
    async def change(script: str, *uplinks: str) -> None:
        shell(node.host.inside, script)
        await eventually(lambda: {*re.findall(r'iifname "(\w+)" meta nfproto', node.rules())} == {*uplinks})

    async with laptop() as (node, _), asyncio.TaskGroup() as group:
        watcher = group.create_task(node.networks.host_watcher.run())
        shell(node.host.inside, "ip link add wlan1 up type veth peer name tun0; ip link set tun0 up")
        shell(node.host.inside, "ip addr add 10.216.0.2/24 dev wlan1; ip -6 route del default")
        await change("ip route add default via 10.216.0.1 metric 600", "eth0", "wlan1")
        await change("ip route add 0.0.0.0/1 dev tun0 table 51820", "eth0", "wlan1", "tun0")
        await change(f"ip route add 192.0.2.9 via {GUEST}; ip link set wlan1 down", "eth0", "tun0")
        await change(f"ip route add 192.0.2.1 via {node.host.outside_address}; ip route del default", "eth0", "tun0")
        assert not await routes_for_neighbor(node)

        await change("ip route del 192.0.2.1", "tun0")
        hops = f"nexthop via {node.host.outside_address} nexthop via 10.216.0.1"
        await change(f"ip link set wlan1 up; ip route add default {hops}", "eth0", "wlan1", "tun0")
        watcher.cancel()


async def test_bridged_virtual_machine_stays_reachable_with_br_netfilter() -> None:
    if not Path("/proc/sys/net/bridge").exists():
        pytest.skip("br_netfilter is not loaded")

    async with network_testbed(dev=True) as node:
        host = node.host
        shell(host.inside, "ip link add br0 up type bridge; ip addr flush dev eth0; ip link set eth0 master br0")
        shell(host.inside, f"ip addr add {host.address}/24 dev br0; ip route add default via {host.outside_address}")
        with plug_in_guest(node, "br0") as guest:
            await reboot(node, forwarding=0)
            shell(host.inside, "sysctl net.bridge.bridge-nf-call-iptables=1 net.ipv4.conf.br0.send_redirects=0")
            shell(guest, "ip addr add 10.214.1.3/24 dev eth0; ip addr add 10.214.1.4/24 dev eth0")
            shell(host.outside, f"ip route add 10.214.1.4 via {host.address}")
            async with greeter(guest, "guest"), greeter(host.outside, "far"):
                assert await can_reach(host.outside, "10.214.1.3")
                assert await can_reach(guest, host.outside_address)
                assert not await routes_for_neighbor(node, "10.214.1.4")


async def test_server_keeps_routing_and_gets_a_notice_until_a_firewall_denies_that() -> None:
    async with laptop(dev=False) as (node, _):
        assert await can_reach(node.host.outside, GUEST)
        [notice] = open_forwarding.find_open_forwarding(node.settings)
        assert "turned IPv4 forwarding on" in notice.text
        assert "shoald setup --close-forwarding --yes" in notice.next

        shell(
            node.host.inside,
            "nft 'table ip own { chain forward { type filter hook forward priority 0; policy drop; }; }'",
        )
        assert not [*open_forwarding.find_open_forwarding(node.settings)]


async def test_closed_server_filters_after_a_reboot_in_which_another_program_turned_forwarding_on() -> None:
    async with laptop(dev=False) as (node, guest):
        close_forwarding(node.settings.root)
        await node.restart([])
        assert not await routes_for_neighbor(node)
        assert not [*open_forwarding.find_open_forwarding(node.settings)]

        await reboot(node, forwarding=1)
        assert not await routes_for_neighbor(node)
        assert await can_reach(guest, node.host.outside_address)
        sandbox = await node.open("web", ports=[tcp(80, 8080)])
        async with greeter(sandbox.path, "web"):
            assert await can_reach(node.host.outside, node.host.address, 8080)


async def test_setup_closes_a_server_on_which_another_program_turned_forwarding_on() -> None:
    async with laptop(dev=False) as (node, _):
        await reboot(node, forwarding=1)
        for step in plan_closed_forwarding(node.settings.root):
            step.run()
        await node.restart([])
        assert not await routes_for_neighbor(node)


async def test_closed_server_routes_once_a_sysctl_file_declares_that(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_watcher, "SYSCTL_FILE_POLL_INTERVAL", 0.1)
    async with laptop(dev=False) as (node, _), asyncio.TaskGroup() as group:
        close_forwarding(node.settings.root)
        await node.restart([])
        watcher = group.create_task(node.networks.host_watcher.run())
        assert not await routes_for_neighbor(node)

        monkeypatch.setattr(declared_forwarding, "_read_sysctl_files", lambda _: ["net.ipv4.ip_forward = 1"])
        await eventually(lambda: "meta nfproto ipv4 drop" not in node.rules(), "the filter is lifted")
        assert await can_reach(node.host.outside, GUEST)
        watcher.cancel()


async def test_host_without_a_default_route_filters_its_ethernet_interfaces() -> None:
    async with laptop() as (node, guest):
        shell(node.host.inside, "ip route del default; ip -6 route del default; ip tuntap add wg0 mode tun")
        shell(node.host.inside, "ip link set wg0 up; ip addr add 10.217.0.1/24 dev wg0")
        await node.restart([])
        assert re.findall(r'iifname "(\w+)" meta nfproto', node.rules()) == ["eth0"]
        assert not await routes_for_neighbor(node)
        assert await can_reach(guest, node.host.outside_address)


@pytest.mark.parametrize(("other_user", "forwarding"), [(":", "0"), ("ip link add docker0 type bridge", "1")])
async def test_teardown_turns_forwarding_off_unless_another_program_may_need_it(
    other_user: str, forwarding: str
) -> None:
    async with network_testbed(dev=True) as node:
        await reboot(node, forwarding=0)
        shell(node.host.inside, other_user)
        teardown._remove_networks(node.settings)
        assert node.rules() == ""
        assert shell(node.host.inside, "sysctl -n net.ipv4.ip_forward") == forwarding


@pytest.mark.parametrize(("first_start", "is_filtered"), [("new", True), ("on a router", False), ("by 0.8.0", False)])
def test_first_start_decides_whatever_the_order_at_the_next_boot(first_start: str, is_filtered: bool) -> None:
    with daemon(start=False) as node:
        run(*node.inside("sysctl", f"net.ipv4.ip_forward={int(first_start == 'on a router')}"))
        if first_start == "by 0.8.0":
            (node.root / "networks").mkdir(parents=True)
        node.start()
        assert node.shoal("network", "create", "app").returncode == 0
        node.stop()

        (node.state / "network/forwarding.json").unlink()
        run(*node.inside("sh", "-c", f"nft flush ruleset; sysctl net.ipv4.ip_forward={int(is_filtered)}"))
        node.start()
        assert node.shoal("network", "create", "other").returncode == 0
        assert ("meta nfproto ipv4 drop" in run(*node.inside("nft", "list", "ruleset"))) == is_filtered
