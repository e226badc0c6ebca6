"""Tests networks with an MTU below 1280, on whose interfaces the kernel disables IPv6."""

import pytest
from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import WireGuard
from tests.harness.netns import call_greeter, greeter, in_namespace
from tests.harness.networks import address, make_overlay, make_peer, network_testbed, spec_with_subnet
from worker.network.base import LocalNodeInfo
from worker.network.wireguard import keys


async def test_containers_communicate_on_bridge_with_small_mtu() -> None:
    async with network_testbed() as node:
        await node.networks.create(spec_with_subnet("small", "10.50.0.0/24", options={"mtu": "1200"}))
        server, client = await node.open("server", "small"), await node.open("client", "small")
        async with greeter(server.path, "server"):
            assert await call_greeter(client.path, address(server, "small")) == ("server", address(client, "small"))
        in_namespace(client.path, "ip", "link", "set", "eth0", "down")
        assert await node.networks.doctor.run_checks(repair=True)
        assert await node.networks.doctor.run_checks() == []


async def test_container_starts_on_macvlan_with_small_mtu() -> None:
    async with network_testbed() as node:
        await node.networks.create(
            spec_with_subnet("lan", "10.50.0.0/24", driver="macvlan", options={"parent": "eth0", "mtu": "1200"})
        )
        sandbox = await node.open("server", "lan")
        assert " mtu 1200 " in in_namespace(sandbox.path, "ip", "link", "show", "eth0", "up")


@pytest.mark.parametrize(("options", "link_mtu", "overlay_mtu"), [({}, 1280, 1230), ({"encrypted": ""}, 1400, 1270)])
async def test_overlay_is_set_up_on_link_with_small_mtu(
    options: dict[str, str], link_mtu: int, overlay_mtu: int
) -> None:
    async with network_testbed() as node:
        in_namespace(node.host.inside, "ip", "link", "set", "eth0", "mtu", str(link_mtu))
        network = node.control_plane.networks["app"] = make_overlay("app", "10.50.0.0/24", **options)
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        sandbox = await node.open("server", "app")
        remote = make_peer(network, node.host.outside_address, "10.50.0.5")
        await node.networks.set_peers([replace(remote, wireguard=WireGuard(key=keys.make_key_pair(bytes(32)).public))])
        for namespace, interface in ((sandbox.path, "eth0"), (node.host.inside, f"vx-{network.id[:12]}")):
            assert f" mtu {overlay_mtu} " in in_namespace(namespace, "ip", "link", "show", interface, "up")
        assert await node.networks.doctor.run_checks() == []


async def test_ipv6_overlay_on_link_with_small_mtu_reports_the_mtu() -> None:
    async with network_testbed() as node:
        in_namespace(node.host.inside, "ip", "link", "set", "eth0", "mtu", "1280")
        node.control_plane.networks["app"] = make_overlay("app")
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        with pytest.raises(InvalidArgument, match=r"network app has an MTU of 1230 .* IPv6 requires at least 1280"):
            await node.open("server", "app")


@pytest.mark.parametrize(("driver", "options"), [("bridge", {}), ("macvlan", {"parent": "eth0"})])
async def test_local_ipv6_network_with_small_mtu_is_rejected(driver: str, options: dict[str, str]) -> None:
    async with network_testbed() as node:
        with pytest.raises(InvalidArgument, match=r"network six has an MTU of 1279 .* IPv6 requires at least 1280"):
            await node.networks.create(
                spec_with_subnet("six", "fd50::/64", driver=driver, options={**options, "mtu": "1279"})
            )
        assert node.leftovers() == []
        await node.networks.create(
            spec_with_subnet("six", "fd50::/64", driver=driver, options={**options, "mtu": "1280"})
        )
        await node.open("server", "six")


async def test_daemon_restarts_after_link_mtu_became_too_small_for_ipv6() -> None:
    async with network_testbed() as node:
        node.control_plane.networks["app"] = make_overlay("app")
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        running = await node.open("running", "app")
        in_namespace(node.host.inside, "ip", "link", "set", "eth0", "mtu", "1280")
        await node.restart([running.container_id])
        with pytest.raises(InvalidArgument, match="network app has an MTU of 1230"):
            await node.open("new", "app")
