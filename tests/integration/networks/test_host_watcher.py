"""Tests that a node follows changes of the host's sysctls, addresses and MTU while its sandboxes keep running."""

import asyncio
import errno
import re
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.model import Network, NetworkSpec, Node, NodeDescription, WireGuard
from manager.findings.nodes import ingress_findings
from tests.harness.netns import call_greeter, greeter, in_namespace
from tests.harness.networks import NetworkTestbed, address, make_overlay, make_peer, network_testbed
from tests.harness.wait import eventually
from worker.host.host import host_info
from worker.network.base import LocalNodeInfo, NetworkSandbox
from worker.network.wireguard import keys

PRIVATE_ADDRESS = "10.215.0.2"


def on_host(node: NetworkTestbed, command: str) -> str:
    return in_namespace(node.host.inside, *command.split()).strip()


async def check(node: NetworkTestbed) -> NodeDescription:
    """Poll twice, which confirms a problem, and return the report."""
    await node.networks.host_watcher.check()
    await node.networks.host_watcher.check()
    return node.networks.host_watcher.describe(NodeDescription())


async def start_task(node: NetworkTestbed, network: Network, data_path: str) -> NetworkSandbox:
    node.control_plane.networks["app"] = network
    node.control_plane.node_info = LocalNodeInfo("me", data_path)
    sandbox = await node.open("task", "app")
    remote = make_peer(network, node.host.outside_address, "10.50.0.5")
    await node.networks.set_peers([replace(remote, wireguard=WireGuard(key=keys.make_key_pair(bytes(32)).public))])
    assert await check(node) == NodeDescription()
    return sandbox


def network_mtus(node: NetworkTestbed, network: Network, sandbox: NetworkSandbox) -> set[int]:
    """Return the MTUs of the bridge, its ports and the sandbox's interface."""
    listing = on_host(node, f"ip link show br-{network.id[:12]}")
    listing += on_host(node, f"ip link show master br-{network.id[:12]}")
    listing += in_namespace(sandbox.path, "ip", "link", "show", "eth0")
    return {*map(int, re.findall(r" mtu (\d+)", listing))}


async def test_forwarding_is_restored_for_the_ip_versions_in_use() -> None:
    async with network_testbed() as node:
        on_host(node, "sysctl net.ipv4.ip_forward=0")
        assert not host_info(node.settings, "me")["IPv4Forwarding"]
        await check(node)
        assert host_info(node.settings, "me")["IPv4Forwarding"]
        assert on_host(node, "sysctl -n net.ipv6.conf.all.forwarding") == "0"

        await node.networks.create(NetworkSpec(name="six", enable_ipv6=True))
        sandbox = await node.open("task", "six")
        on_host(node, "sysctl net.ipv6.conf.all.forwarding=0")
        await check(node)
        async with greeter(node.host.outside, "far", version=6):
            assert (await call_greeter(sandbox.path, node.host.outside_address6))[0] == "far"


def is_filtered(node: NetworkTestbed, bridge: str) -> bool:
    return "nf_call_iptables 1" in on_host(node, f"ip -d link show {bridge}")


async def test_bridge_filtering_stays_on_for_foreign_bridges_only() -> None:
    filtering = "net.bridge.bridge-nf-call-iptables"
    if not Path("/proc/sys/net/bridge").exists():
        pytest.skip("br_netfilter is not loaded")

    async with network_testbed() as node:
        await node.networks.create(NetworkSpec(name="app"))
        client = await node.open("client", "app")
        server = await node.open("server", "app")
        on_host(node, "ip link add cni0 up type bridge")
        on_host(node, "nft add table ip other")
        on_host(node, "nft add chain ip other forward { type filter hook forward priority 0 ; policy drop ; }")
        on_host(node, "nft add counter ip other bridged")
        on_host(node, "nft add rule ip other forward iifname cni0 counter name bridged accept")
        on_host(node, f"sysctl {filtering}=1")
        assert await check(node) == NodeDescription()
        assert on_host(node, f"sysctl -n {filtering}") == "0"

        async with greeter(server.path, "server"):
            assert (await call_greeter(client.path, address(server, "app")))[0] == "server"

        for number, sandbox in enumerate((client, server), 1):
            on_host(node, f"ip link add pod{number} up master cni0 type veth peer name pod netns {sandbox.path}")
            in_namespace(sandbox.path, *f"ip addr add 10.217.0.{number}/24 dev pod".split())
            in_namespace(sandbox.path, "ip", "link", "set", "pod", "up")
        async with greeter(server.path, "pod"):
            assert (await call_greeter(client.path, "10.217.0.2"))[0] == "pod"
        assert "packets 0 " not in on_host(node, "nft list counter ip other bridged")


async def test_later_foreign_bridge_is_filtered_only_if_the_host_filtered_since_its_boot() -> None:
    if not Path("/proc/sys/net/bridge").exists():
        pytest.skip("br_netfilter is not loaded")

    async with network_testbed() as node, asyncio.TaskGroup() as group:
        await check(node)
        await node.networks.shut_down()
        (node.settings.state / "network/forwarding.json").unlink()
        await node.restart_after_shutdown([])
        on_host(node, "ip link add virbr0 type bridge")
        await node.networks.forwarding.follow_bridges()
        assert not is_filtered(node, "virbr0")

        on_host(node, "sysctl net.bridge.bridge-nf-call-iptables=1")
        await check(node)
        await node.networks.shut_down()
        await node.restart_after_shutdown([])
        watcher = group.create_task(node.networks.host_watcher.run())
        for bridge in ("cni0", "cni1"):
            on_host(node, f"ip link add {bridge} type bridge")
            await eventually(partial(is_filtered, node, bridge))
        watcher.cancel()


async def test_read_only_sysctl_is_reported_until_it_is_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(path: Path, _: str) -> None:
        raise OSError(errno.EROFS, "Read-only file system", str(path))

    async with network_testbed() as node:
        on_host(node, "sysctl net.ipv4.ip_forward=0")
        with monkeypatch.context() as patch:
            patch.setattr(Path, "write_text", refuse)
            [finding] = ingress_findings(Node(id="me", description=await check(node)), has_routes=False)
        assert "/proc/sys/net/ipv4/ip_forward: Read-only file system" in finding.text
        assert await check(node) == NodeDescription()


@pytest.mark.parametrize(("options", "overhead"), [({}, 50), ({"encrypted": ""}, 130)])
async def test_overlay_follows_a_late_private_interface(options: dict[str, str], overhead: int) -> None:
    async with network_testbed() as node:
        network = make_overlay("app", **options)
        sandbox = await start_task(node, network, PRIVATE_ADDRESS)
        assert network_mtus(node, network, sandbox) == {1500 - overhead}

        on_host(node, "ip link add eth1 up type veth peer name private")
        on_host(node, f"ip address add {PRIVATE_ADDRESS}/24 dev eth1")
        for mtu in (1450, 9000):
            on_host(node, f"ip link set eth1 mtu {mtu}")
            assert await check(node) == NodeDescription()
            assert network_mtus(node, network, sandbox) == {mtu - overhead}
            assert await node.networks.doctor.run_checks() == []

        on_host(node, "ip address flush dev eth1")
        assert f"{PRIVATE_ADDRESS}, is no longer on any interface" in (await check(node)).interface_error
        assert network_mtus(node, network, sandbox) == {9000 - overhead}

        on_host(node, f"ip address add {PRIVATE_ADDRESS}/24 dev eth1")
        assert await check(node) == NodeDescription()


async def test_sandbox_gets_an_mtu_that_changed_while_the_daemon_was_stopped() -> None:
    async with network_testbed() as node:
        network = make_overlay()
        sandbox = await start_task(node, network, node.host.address)
        on_host(node, "ip link set eth0 mtu 1450")
        await node.restart([sandbox.container_id])
        await check(node)
        assert " mtu 1400 " in in_namespace(sandbox.path, "ip", "link", "show", "eth0")


async def test_mtu_that_would_remove_ipv6_addresses_is_only_reported() -> None:
    async with network_testbed() as node:
        network = make_overlay()
        sandbox = await start_task(node, network, node.host.address)
        on_host(node, "ip link set eth0 mtu 1300")
        assert "1300, is too small for IPv6 on network app" in (await check(node)).interface_error
        assert network_mtus(node, network, sandbox) == {1450}
