"""Tests WireGuard device configuration over the userspace API and generic netlink, and its nftables rules."""

import base64
import struct

from msgspec.structs import replace

from common.model import WireGuard
from common.protocol.wire import Peer
from worker.network.kernel.netlink import (
    NetlinkMessage,
    iter_netlink_attributes,
    nested_attribute,
    netlink_attribute,
    parse_netlink_attributes,
)
from worker.network.wireguard import config, device, genetlink, keys, leak_guard, uapi
from worker.network.wireguard.config import WireGuardChanges, WireGuardConfig, WireGuardPeer

A, B, C = (base64.b64encode(bytes([n] * 32)).decode() for n in (1, 2, 3))
PRIVATE_KEY = bytes([7] * 32)


def tunnel_address(key: str) -> str:
    return str(keys.tunnel_address_from_key(key))


def peer(node: str, host: str, key: str = "", next_key: str = "", network: str = "net") -> Peer:
    wireguard = WireGuard(key=key, next_key=next_key, port=51820) if key else None
    return Peer(network_id=network, node_id=node, host=host, addresses=["10.0.1.5"], wireguard=wireguard)


REMOTES = {
    A: WireGuardPeer("192.0.2.1", 51820, tunnel_address(A), 25),
    B: WireGuardPeer("2001:db8::1", 51821, tunnel_address(B), 0),
}


def test_remotes_include_current_and_next_key_of_other_nodes() -> None:
    peers = [
        peer("one", "192.0.2.1", A, B),
        peer("one", "192.0.2.1", A, B, network="other"),
        peer("me", "192.0.2.9", C),
        peer("old", "192.0.2.3"),
    ]
    assert config.build_wireguard_peers(peers, "me") == {
        A: WireGuardPeer("192.0.2.1", 51820, tunnel_address(A), 25),
        B: WireGuardPeer("192.0.2.1", 51820, tunnel_address(B), 0),
    }
    assert config.nodes_without_wireguard_key(peers) == {"old"}
    assert [(p.node_id, p.host) for p in config.with_tunnel_addresses(peers) if p.node_id != "me"] == [
        ("one", tunnel_address(A))
    ] * 2
    assert (
        config.key_rotation_rank(peers, "me"),
        config.key_rotation_rank(peers, "p"),
        config.key_rotation_rank(peers, "z"),
    ) == (
        0,
        2,
        2,
    )


def test_changes_hold_only_differences_and_hide_the_private_key() -> None:
    before = WireGuardConfig(PRIVATE_KEY, 51820, REMOTES)
    assert not config.diff_wireguard_configs(before, before)
    moved = replace(REMOTES[A], host="192.0.2.2")
    after = WireGuardConfig(bytes(32), 51820, {A: moved, C: REMOTES[A]})
    assert config.diff_wireguard_configs(before, after) == WireGuardChanges(
        bytes(32), 0, {A: moved, C: REMOTES[A]}, (B,)
    )
    for text in map(repr, (before, after, config.diff_wireguard_configs(after, before))):
        assert "private" not in text
        assert repr(PRIVATE_KEY) not in text


def test_uapi_set_request_format() -> None:
    assert uapi.encode_wireguard_set_request(WireGuardChanges(PRIVATE_KEY, 51820, REMOTES, (C,))).decode() == "\n".join(
        [
            "set=1",
            f"private_key={'07' * 32}",
            "listen_port=51820",
            f"public_key={'03' * 32}",
            "remove=true",
            f"public_key={'01' * 32}",
            "endpoint=192.0.2.1:51820",
            "persistent_keepalive_interval=25",
            "replace_allowed_ips=true",
            f"allowed_ip={tunnel_address(A)}/128",
            f"public_key={'02' * 32}",
            "endpoint=[2001:db8::1]:51821",
            "persistent_keepalive_interval=0",
            "replace_allowed_ips=true",
            f"allowed_ip={tunnel_address(B)}/128",
            "",
            "",
        ]
    )


def test_uapi_response_parsing_ignores_unused_fields() -> None:
    response = f"""private_key={PRIVATE_KEY.hex()}
listen_port=51820
fwmark=1
public_key={"01" * 32}
preshared_key={"00" * 32}
protocol_version=1
endpoint=192.0.2.1:51820
last_handshake_time_sec=0
persistent_keepalive_interval=25
allowed_ip={tunnel_address(A)}/128
public_key={"02" * 32}
endpoint=[2001:db8::1]:51821
allowed_ip={tunnel_address(B)}/128
public_key={"03" * 32}
"""
    assert uapi.parse_wireguard_config(response) == WireGuardConfig(PRIVATE_KEY, 51820, {**REMOTES, C: WireGuardPeer()})
    assert uapi.parse_wireguard_config("") == WireGuardConfig(b"", 0, {})


def parse_messages(messages: list[NetlinkMessage]) -> WireGuardConfig:
    """Parse set messages as if the kernel had returned them in a dump."""
    assert all(len(message.body) < 1 << 16 for message in messages)
    return genetlink.parse_wireguard_dump(message.body for message in messages)


def test_netlink_messages_round_trip_and_split_when_large() -> None:
    messages = genetlink.wireguard_set_messages(30, "wg0", WireGuardChanges(PRIVATE_KEY, 51820, REMOTES))
    assert {message.kind for message in messages} == {30}
    assert parse_messages(messages) == WireGuardConfig(PRIVATE_KEY, 51820, REMOTES)
    peers = {
        base64.b64encode(bytes([n >> 8, n & 255] * 16)).decode(): WireGuardPeer(
            "192.0.2.1", n + 1, f"fd53::{n + 1:x}", 25
        )
        for n in range(1000)
    }
    parts = genetlink.wireguard_set_messages(30, "wg0", WireGuardChanges(set=peers))
    assert len(parts) == 5
    assert parse_messages(parts).peers == peers


def test_netlink_removal_sets_the_remove_flag() -> None:
    (message,) = genetlink.wireguard_set_messages(30, "wg0", WireGuardChanges(remove=(A,)))
    command, version, _ = struct.unpack_from("=BBH", message.body)
    assert (command, version) == (1, 1)
    attributes = parse_netlink_attributes(message.body[4:])
    assert attributes[2] == b"wg0\0"
    ((_, removed_peer),) = iter_netlink_attributes(attributes[8])
    assert parse_netlink_attributes(removed_peer) == {1: bytes([1] * 32), 3: struct.pack("=I", 1)}


def test_peer_split_across_netlink_messages_is_merged() -> None:
    head = struct.pack("=BBH", 0, 1, 0)
    allowed = nested_attribute(
        9,
        nested_attribute(
            0,
            netlink_attribute(1, b"\x0a\0"),
            netlink_attribute(2, keys.tunnel_address_from_key(A).packed),
            netlink_attribute(3, bytes([128])),
        ),
    )
    unsplit = parse_messages(genetlink.wireguard_set_messages(30, "wg0", WireGuardChanges(set={A: REMOTES[A]})))
    first = NetlinkMessage(
        30,
        head
        + netlink_attribute(6, struct.pack("=H", 51820))
        + nested_attribute(8, nested_attribute(0, netlink_attribute(1, bytes([1] * 32)))),
    )
    second = NetlinkMessage(
        30, head + nested_attribute(8, nested_attribute(0, netlink_attribute(1, bytes([1] * 32)), allowed))
    )
    assert parse_messages([first, second]) == WireGuardConfig(b"", 51820, {A: WireGuardPeer(allowed=tunnel_address(A))})
    assert unsplit.peers[A] == REMOTES[A]


def test_tunnel_mtu_subtracts_wireguard_overhead() -> None:
    assert [device.mtu_for_underlay(1500, version) for version in (4, 6)] == [1440, 1420]
    assert device.mtu_for_underlay(9000, 4) == 8940
    assert device.mtu_for_underlay(1300, 4) == 1280, (
        "IPv6 requires an MTU of at least 1280, even if the outer packets are fragmented"
    )


def test_leak_guard_drops_plaintext_vxlan_of_encrypted_networks() -> None:
    text = leak_guard.leak_guard_table_script("shoal_wg", "wg-shoal", {(4097, 4789), (4098, 4789), (5, 4790)})
    lines = [line.strip() for line in text.splitlines()]
    assert lines.count("udp dport 4789 @th,96,24 { 4097, 4098 } drop") == 2
    assert lines.count("udp dport 4790 @th,96,24 { 5 } drop") == 2
    for hook, word in (("prerouting", "iifname"), ("output", "oifname")):
        start = next(i for i, line in enumerate(lines) if f"hook {hook}" in line)
        assert lines.pop(start + 1) == f'{word} "wg-shoal" notrack'
    for hook, word in (("prerouting", "iifname"), ("postrouting", "oifname")):
        start = next(i for i, line in enumerate(lines) if f"hook {hook}" in line)
        assert lines[start + 1].startswith(
            f'{word} "wg-shoal" ip6 saddr {keys.TUNNEL_PREFIX} ip6 daddr {keys.TUNNEL_PREFIX} udp dport'
        )
        assert lines[start + 2] == f'{word} "wg-shoal" drop'
    assert "udp" not in leak_guard.leak_guard_table_script("shoal_wg", "wg-shoal", ()), (
        "without encrypted networks, no traffic is allowed"
    )
