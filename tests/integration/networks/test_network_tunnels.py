"""Tests that the kernel's VXLAN entries match the configured peers after updates and restarts, and are removed with the network."""

import pytest
from msgspec.structs import replace

from common.errors import Conflict, Unsupported
from common.model import Network, WireGuard
from tests.harness.netns import in_namespace
from tests.harness.networks import NetworkTestbed, make_overlay, make_peer, network_testbed, static_attachment
from tests.harness.wait import eventually
from worker.network.base import LocalNodeInfo
from worker.network.wireguard import keys, uapi, userspace


def tunnel_entries(node: NetworkTestbed, network: Network) -> set[str]:
    """Return the tunnel's FDB and neighbor entries as "MAC HOST", "bridged MAC" and "IP MAC" strings."""
    tunnel = f"vx-{network.id[:12]}"
    entries = set()
    for line in in_namespace(node.host.inside, "bridge", "fdb", "show", "dev", tunnel).splitlines():
        fields = line.split()
        if fields[-1] == "static":
            entries.add(f"{fields[0]} {fields[2]}" if "self" in fields else f"bridged {fields[0]}")
    for line in in_namespace(node.host.inside, "ip", "neigh", "show", "dev", tunnel, "nud", "permanent").splitlines():
        entries.add(f"{line.split()[0]} {line.split()[2]}")
    return entries


def expected_entries(address: str, mac: str, host: str) -> set[str]:
    return {f"{mac} {host}", f"bridged {mac}", f"{address} {mac}"}


MAC_5, MAC_6 = "02:42:0a:32:00:05", "02:42:0a:32:00:06"


async def test_entries_track_peers_and_survive_a_restart() -> None:
    async with network_testbed() as node:
        network = make_overlay()
        node.control_plane.networks["app"] = network
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        sandbox = await node.open("c", static_attachment("app"))
        await node.networks.set_peers([make_peer(network, "192.0.2.1", "10.50.0.5")])
        assert tunnel_entries(node, network) == expected_entries("10.50.0.5", MAC_5, "192.0.2.1")
        moved = make_peer(network, "192.0.2.2", "10.50.0.5"), make_peer(network, "192.0.2.1", "10.50.0.6", "fd50::6")
        await node.networks.set_peers(moved)
        expected = (
            expected_entries("10.50.0.5", MAC_5, "192.0.2.2")
            | expected_entries("10.50.0.6", MAC_6, "192.0.2.1")
            | {f"fd50::6 {MAC_6}"}
        )
        assert tunnel_entries(node, network) == expected
        await node.restart([sandbox.container_id])
        assert tunnel_entries(node, network) == expected, (
            "existing entries are kept until the control plane sends an update"
        )
        await node.networks.set_peers(moved[1:])
        assert tunnel_entries(node, network) == expected_entries("10.50.0.6", MAC_6, "192.0.2.1") | {f"fd50::6 {MAC_6}"}
        in_namespace(node.host.inside, "ip", "link", "delete", f"vx-{network.id[:12]}")
        await node.networks.set_peers(moved)
        assert tunnel_entries(node, network) == expected, "a deleted tunnel is recreated on the next peer update"
        await node.networks.set_peers([])
        assert tunnel_entries(node, network) == set()
        await node.networks.close_sandbox(sandbox.container_id)
        await node.networks.remove_unused(set)
        await eventually(lambda: node.leftovers() == [])


async def test_ipv6_underlay_and_node_address_change() -> None:
    async with network_testbed() as node:
        network = make_overlay()
        node.control_plane.networks["app"] = network
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address6)
        sandbox = await node.open("c", static_attachment("app"))
        await node.networks.set_peers([make_peer(network, "2001:db8::1", "10.50.0.5")])
        assert tunnel_entries(node, network) == expected_entries("10.50.0.5", MAC_5, "2001:db8::1")
        link = in_namespace(node.host.inside, "ip", "-d", "link", "show", "dev", f"vx-{network.id[:12]}")
        assert f"local {node.host.address6} " in link
        assert " dstport 4790 " in link
        assert " mtu 1430 " in link
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        await node.networks.set_peers([make_peer(network, "192.0.2.1", "10.50.0.5")])
        assert tunnel_entries(node, network) == expected_entries("10.50.0.5", MAC_5, "192.0.2.1"), (
            "the tunnel follows the node's new address"
        )
        await node.networks.close_sandbox(sandbox.container_id)


async def test_peer_with_other_ip_version_is_skipped() -> None:
    async with network_testbed() as node:
        network = make_overlay()
        node.control_plane.networks["app"] = network
        sandbox = await node.open("c", static_attachment("app"))
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        ipv6_peer = make_peer(network, "2001:db8::1", "10.50.0.6", node="six")
        await node.networks.set_peers([ipv6_peer, make_peer(network, "192.0.2.1", "10.50.0.5")])
        assert tunnel_entries(node, network) == expected_entries("10.50.0.5", MAC_5, "192.0.2.1")
        await node.networks.close_sandbox(sandbox.container_id)


async def test_vni_conflict_does_not_affect_other_networks() -> None:
    async with network_testbed() as node:
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        conflicting, free = make_overlay("taken"), replace(make_overlay("free", pool="10.51.0.0/24"), vni=78)
        node.control_plane.networks |= {"taken": conflicting, "free": free}
        sandbox = await node.open("c", static_attachment("taken"), static_attachment("free"))
        in_namespace(
            node.host.inside,
            *["ip", "link", "add", "other", "type", "vxlan", "id", "77", "dstport", "4790", "dev", "eth0"],
        )
        with pytest.raises(Conflict, match=r"VNI 77 on port \d+ is in use by another VXLAN device on this host"):
            await node.networks.set_peers(
                [make_peer(conflicting, "192.0.2.1", "10.50.0.5"), make_peer(free, "192.0.2.1", "10.51.0.5")]
            )
        assert tunnel_entries(node, free) == expected_entries("10.51.0.5", "02:42:0a:33:00:05", "192.0.2.1")
        await node.networks.close_sandbox(sandbox.container_id)


async def test_standalone_node_creates_no_tunnel() -> None:
    async with network_testbed() as node:
        for options in ({}, {"encrypted": ""}):
            network = make_overlay(**options)
            node.control_plane.networks["app"] = network
            sandbox = await node.open("c", static_attachment("app"))
            await node.networks.set_peers([make_peer(network, "192.0.2.1", "10.50.0.5")])
            links = in_namespace(node.host.inside, "ip", "-o", "link")
            assert f"br-{network.id[:12]}" in links
            assert "vx-" not in links
            assert "wg-" not in links
            await node.networks.close_sandbox(sandbox.container_id)
            await node.networks.remove_unused(set)
        await eventually(lambda: node.leftovers() == [])


async def test_encrypted_network_sends_only_through_wireguard() -> None:
    async with network_testbed() as node:
        network, key = make_overlay(encrypted=""), keys.make_key_pair(bytes(32)).public
        device = f"wg-shoal{node.settings.instance_suffix}"
        node.control_plane.networks["app"] = network
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        sandbox = await node.open("c", static_attachment("app"))
        peers = [
            replace(make_peer(network, "192.0.2.1", "10.50.0.5"), wireguard=WireGuard(key=key)),
            make_peer(network, "192.0.2.2", "10.50.0.6", node="keyless"),
        ]
        await node.networks.set_peers(peers)
        assert tunnel_entries(node, network) == expected_entries(
            "10.50.0.5", MAC_5, str(keys.tunnel_address_from_key(key))
        )
        link = in_namespace(node.host.inside, "ip", "-d", "link", "show", "dev", f"vx-{network.id[:12]}")
        assert f"dev {device} " in link
        assert " local " not in link
        assert " mtu 1370 " in link
        assert " mtu 1440 " in in_namespace(node.host.inside, "ip", "link", "show", "dev", device)
        assert in_namespace(node.host.inside, "wg", "show", device, "peers").split() == [key]
        assert await node.networks.doctor.run_checks() == []
        await eventually(
            lambda: "off" not in in_namespace(node.host.inside, "wg", "show", device, "persistent-keepalive").split(),
            "the delayed keepalive is set, which would add the peer again",
        )
        in_namespace(node.host.inside, "wg", "set", device, "peer", key, "remove")
        (missing,) = await node.networks.doctor.run_checks(repair=True)
        assert (missing.text, missing.repaired) == (
            f"peer {key} of {device} is missing: it should be set to allowed IPs {keys.tunnel_address_from_key(key)}",
            True,
        )
        assert in_namespace(node.host.inside, "wg", "show", device, "peers").split() == [key]
        process = uapi.wireguard_go_pid(device)
        await node.restart([sandbox.container_id])
        for update in (peers, []):
            await node.networks.set_peers(update)
            assert uapi.wireguard_go_pid(device) == process
        assert tunnel_entries(node, network) == set()
        assert in_namespace(node.host.inside, "wg", "show", device, "peers") == ""
        await node.networks.close_sandbox(sandbox.container_id)
        await node.networks.remove_unused(set)
        await eventually(lambda: node.leftovers() == [])
        assert not uapi.wireguard_go_pid(device)
        assert "_wg" not in node.rules()


async def test_sandbox_is_rejected_if_wireguard_is_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(userspace, "PROGRAM", "there-is-no-such-program")
    async with network_testbed() as node:
        node.control_plane.networks["app"] = make_overlay(encrypted="")
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        await node.networks.set_peers([make_peer(node.control_plane.networks["app"], "192.0.2.1", "10.50.0.5")])
        with pytest.raises(Unsupported, match="encrypted networks are unavailable on this node"):
            await node.open("c", static_attachment("app"))
        await node.networks.remove_unused(set)
        assert node.leftovers() == []


async def test_vxlan_is_filtered_only_once_all_source_addresses_are_known() -> None:
    async with network_testbed() as node:
        network = make_overlay()
        await node.networks.ensure_network(network)
        upgraded = replace(make_peer(network, "192.0.2.1", "10.50.0.5"), sources=["::ffff:192.0.2.9", "no address"])
        older = make_peer(network, "192.0.2.2", "10.50.0.6", node="older")

        await node.networks.set_peers([upgraded, older])
        assert "goto vxlan_sender" not in node.rules()

        await node.networks.set_peers([upgraded, replace(older, sources=[])])
        assert "goto vxlan_sender" in node.rules()
        assert "{ 192.0.2.1, 192.0.2.2, 192.0.2.9 }" in " ".join(node.rules().split())

        await node.networks.set_peers([])
        assert "goto vxlan_sender" in node.rules()
        assert "192.0.2.9" not in node.rules()


async def test_next_key_waits_until_the_managers_have_distributed_it() -> None:
    async with network_testbed() as node:
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        own_entry = make_peer(make_overlay(encrypted=""), node.host.address, "10.50.0.2", node="me")
        await node.networks.set_peers([replace(own_entry, wireguard=node.networks.wireguard_info())])
        keychain = node.networks._wireguard.keychain
        node.networks.rotate_keys(0)
        node.networks.rotate_keys(1)

        node.networks.record_keys_sent(node.networks.wireguard_info())
        assert not keychain.ring.announced_at

        await node.networks.set_peers([replace(own_entry, wireguard=node.networks.wireguard_info())])
        assert keychain.ring.announced_at
