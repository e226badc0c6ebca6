"""What a WireGuard device is told, in each of its two languages, and the rules around it."""

import base64
import struct

from msgspec.structs import replace

from common.model import WireGuard
from common.wire import Peer
from worker.network.kernel.netlink import Message, attribute, attributes, nested, runs
from worker.network.wireguard import config, device, generic, keys, seal, uapi
from worker.network.wireguard.config import Changes, Config, Remote

A, B, C = (base64.b64encode(bytes([n] * 32)).decode() for n in (1, 2, 3))
OWN = bytes([7] * 32)


def at(key: str) -> str:
    return str(keys.address(key))


def peer(node: str, host: str, key: str = "", next_key: str = "", network: str = "net") -> Peer:
    told = WireGuard(key=key, next_key=next_key, port=51820) if key else None
    return Peer(network_id=network, node_id=node, host=host, addresses=["10.0.1.5"], wireguard=told)


REMOTES = {
    A: Remote("192.0.2.1", 51820, at(A), 25),
    B: Remote("2001:db8::1", 51821, at(B), 0),
}


def test_remotes_are_the_other_nodes_by_both_keys() -> None:
    peers = [
        peer("one", "192.0.2.1", A, B),
        peer("one", "192.0.2.1", A, B, network="other"),
        peer("me", "192.0.2.9", C),
        peer("old", "192.0.2.3"),
    ]
    assert config.remotes(peers, "me") == {
        A: Remote("192.0.2.1", 51820, at(A), 25),
        B: Remote("192.0.2.1", 51820, at(B), 0),
    }
    assert config.keyless(peers) == {"old"}
    assert [(p.node_id, p.host) for p in config.tunnelled(peers) if p.node_id != "me"] == [("one", at(A))] * 2
    assert (config.rank(peers, "me"), config.rank(peers, "p"), config.rank(peers, "z")) == (0, 2, 2)


def test_changes_are_what_differs() -> None:
    before = Config(OWN, 51820, REMOTES)
    assert not config.changes(before, before)
    moved = replace(REMOTES[A], host="192.0.2.2")
    after = Config(bytes(32), 51820, {A: moved, C: REMOTES[A]})
    assert config.changes(before, after) == Changes(bytes(32), 0, {A: moved, C: REMOTES[A]}, (B,))
    for shown in map(repr, (before, after, config.changes(after, before))):
        assert "private" not in shown
        assert repr(OWN) not in shown


def test_the_text_for_a_program_in_user_space() -> None:
    assert uapi.set_text(Changes(OWN, 51820, REMOTES, (C,))).decode() == "\n".join(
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
            f"allowed_ip={at(A)}/128",
            f"public_key={'02' * 32}",
            "endpoint=[2001:db8::1]:51821",
            "persistent_keepalive_interval=0",
            "replace_allowed_ips=true",
            f"allowed_ip={at(B)}/128",
            "",
            "",
        ]
    )


def test_its_answer_is_read_whatever_else_it_tells() -> None:
    told = f"""private_key={OWN.hex()}
listen_port=51820
fwmark=1
public_key={"01" * 32}
preshared_key={"00" * 32}
protocol_version=1
endpoint=192.0.2.1:51820
last_handshake_time_sec=0
persistent_keepalive_interval=25
allowed_ip={at(A)}/128
public_key={"02" * 32}
endpoint=[2001:db8::1]:51821
allowed_ip={at(B)}/128
public_key={"03" * 32}
"""
    assert uapi.parse(told) == Config(OWN, 51820, {**REMOTES, C: Remote()})
    assert uapi.parse("") == Config(b"", 0, {})


def read(messages: list[Message]) -> Config:
    """As a kernel would show what it was told."""
    assert all(len(message.body) < 1 << 16 for message in messages)
    return generic.parse(message.body for message in messages)


def test_messages_for_the_kernel_say_the_same() -> None:
    told = generic.set(30, "wg0", Changes(OWN, 51820, REMOTES))
    assert {message.kind for message in told} == {30}
    assert read(told) == Config(OWN, 51820, REMOTES)
    many = {
        base64.b64encode(bytes([n >> 8, n & 255] * 16)).decode(): Remote("192.0.2.1", n + 1, f"fd53::{n + 1:x}", 25)
        for n in range(1000)
    }
    parts = generic.set(30, "wg0", Changes(set=many))
    assert len(parts) == 5
    assert read(parts).remotes == many


def test_a_removal_says_so_to_the_kernel() -> None:
    (message,) = generic.set(30, "wg0", Changes(remove=(A,)))
    command, version, _ = struct.unpack_from("=BBH", message.body)
    assert (command, version) == (1, 1)
    found = attributes(message.body[4:])
    assert found[2] == b"wg0\0"
    ((_, gone),) = runs(found[8])
    assert attributes(gone) == {1: bytes([1] * 32), 3: struct.pack("=I", 1)}


def test_a_peer_of_the_kernels_may_go_on_in_the_next_part() -> None:
    head = struct.pack("=BBH", 0, 1, 0)
    allowed = nested(
        9, nested(0, attribute(1, b"\x0a\0"), attribute(2, keys.address(A).packed), attribute(3, bytes([128])))
    )
    whole = read(generic.set(30, "wg0", Changes(set={A: REMOTES[A]})))
    first = Message(
        30, head + attribute(6, struct.pack("=H", 51820)) + nested(8, nested(0, attribute(1, bytes([1] * 32))))
    )
    second = Message(30, head + nested(8, nested(0, attribute(1, bytes([1] * 32)), allowed)))
    assert read([first, second]) == Config(b"", 51820, {A: Remote(allowed=at(A))})
    assert whole.remotes[A] == REMOTES[A]


def test_the_tunnel_takes_its_share_of_the_underlays_mtu() -> None:
    assert [device.mtu_above(1500, version) for version in (4, 6)] == [1440, 1420]
    assert device.mtu_above(9000, 4) == 8940
    assert device.mtu_above(1300, 4) == 1280, (
        "IPv6 inside needs as much: the hosts' packets are cut into fragments then"
    )


def test_the_watching_table_knows_the_networks_numbers() -> None:
    text = seal.table("shoal_wg", "wg-shoal", {(4097, 4789), (4098, 4789), (5, 4790)})
    lines = [line.strip() for line in text.splitlines()]
    assert lines.count("udp dport 4789 @th,96,24 { 4097, 4098 } drop") == 2
    assert lines.count("udp dport 4790 @th,96,24 { 5 } drop") == 2
    for hook, word in (("prerouting", "iifname"), ("output", "oifname")):
        start = next(i for i, line in enumerate(lines) if f"hook {hook}" in line)
        assert lines.pop(start + 1) == f'{word} "wg-shoal" notrack'
    for hook, word in (("prerouting", "iifname"), ("postrouting", "oifname")):
        start = next(i for i, line in enumerate(lines) if f"hook {hook}" in line)
        assert lines[start + 1].startswith(
            f'{word} "wg-shoal" ip6 saddr {keys.PREFIX} ip6 daddr {keys.PREFIX} udp dport'
        )
        assert lines[start + 2] == f'{word} "wg-shoal" drop'
    assert "udp" not in seal.table("shoal_wg", "wg-shoal", ()), "no network yet: nothing passes"
