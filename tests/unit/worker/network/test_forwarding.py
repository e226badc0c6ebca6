"""Tests VXLAN forwarding: the FDB and neighbor entries for peers, their netlink messages, and the mesh rules."""

from ipaddress import ip_address

import pytest

from common.protocol.wire import Peer
from worker.network.kernel.netlink import NetlinkMessage
from worker.network.model.ipam import derive_mac
from worker.network.overlay import forwarding
from worker.network.overlay.forwarding import VxlanForwardingEntries
from worker.network.services import balance
from worker.network.services.balance import IngressMesh

ONE_PEER = VxlanForwardingEntries({"02:42:0a:00:00:05": "192.0.2.1"}, {"10.0.0.5": "02:42:0a:00:00:05"})
NO_PEERS = VxlanForwardingEntries()


def peer(*addresses: str, host: str = "192.0.2.1") -> Peer:
    return Peer(network_id="n", node_id="a", host=host, addresses=[*addresses])


def test_mac_address_is_derived_from_ipv4_if_available() -> None:
    assert forwarding.desired_fdb_entries([peer("10.0.0.5")]) == ONE_PEER
    dual_stack = forwarding.desired_fdb_entries([peer("fd00::1:5", "10.0.0.5")])
    assert dual_stack.fdb == ONE_PEER.fdb
    assert dual_stack.neighbors == {"10.0.0.5": "02:42:0a:00:00:05", "fd00::1:5": "02:42:0a:00:00:05"}
    assert forwarding.desired_fdb_entries([peer("fd00::1:5")]).fdb == {"02:42:00:01:00:05": "192.0.2.1"}
    assert forwarding.desired_fdb_entries([peer()]) == NO_PEERS
    for text in ("10.1.2.3", "fd00::1:5"):
        assert list(forwarding.desired_fdb_entries([peer(text)]).fdb) == [derive_mac(ip_address(text))]


def format_messages(messages: list[NetlinkMessage]) -> list[str]:
    return [f"{m.kind} {m.flags:x} {m.body.hex(' ', -4)}" for m in messages]


def test_messages_for_a_new_peer() -> None:
    """The messages match `bridge fdb replace MAC dev vx dst HOST self master static` and `ip neigh replace IP lladdr MAC dev vx
    nud permanent`.
    """
    assert format_messages(forwarding.fdb_add_messages(7, NO_PEERS, ONE_PEER)) == [
        "28 500 07000000 07000000 42000600 0a000200 02420a00 00050000 08000100 c0000201",
        "28 500 02000000 07000000 80000000 08000100 0a000005 0a000200 02420a00 00050000",
    ]


def test_messages_for_a_removed_peer() -> None:
    assert format_messages(forwarding.fdb_delete_messages(7, ONE_PEER, NO_PEERS)) == [
        "29 0 07000000 07000000 42000200 0a000200 02420a00 00050000",
        "29 0 07000000 07000000 42000400 0a000200 02420a00 00050000",
        "29 0 02000000 07000000 80000000 08000100 0a000005",
    ]


@pytest.mark.parametrize(
    ("after", "added", "removed"),
    [
        (ONE_PEER, 0, 0),
        (
            forwarding.desired_fdb_entries([peer("10.0.0.5", host="192.0.2.9")]),
            1,
            0,
        ),  # moved: the neighbor entry is still valid
        (forwarding.desired_fdb_entries([peer("10.0.0.5"), peer("10.0.0.6")]), 2, 0),
        (forwarding.desired_fdb_entries([peer("10.0.0.6")]), 2, 3),
        (VxlanForwardingEntries({**ONE_PEER.fdb}, {}), 0, 1),
    ],
)
def test_only_differences_are_sent(after: VxlanForwardingEntries, added: int, removed: int) -> None:
    assert len(forwarding.fdb_add_messages(7, ONE_PEER, after)) == added
    assert len(forwarding.fdb_delete_messages(7, ONE_PEER, after)) == removed


def test_peer_host_may_have_an_ipv6_address() -> None:
    messages = forwarding.fdb_add_messages(
        7, NO_PEERS, forwarding.desired_fdb_entries([peer("10.0.0.5", host="2001:db8::1")])
    )
    assert bytes.fromhex("20010db8000000000000000000000001") in messages[0].body


LOCAL_MESH = IngressMesh(
    interface="br-x",
    host_addresses=("10.0.0.2",),
    local_tasks=frozenset({"10.0.0.5"}),
    no_snat_tasks=frozenset({"10.0.0.5"}),
)


def test_mesh_skips_snat_for_local_backends() -> None:
    assert balance.snat_update_script("t", IngressMesh(), LOCAL_MESH) == (
        "add element inet t open4 { 10.0.0.5 }\n"
        "flush chain inet t postrouting\n"
        'add rule inet t postrouting oifname "br-x" ct status dnat ip daddr != @open4 snat ip to 10.0.0.2\n'
    )
    moved = IngressMesh(
        interface="br-x",
        host_addresses=("10.0.0.2",),
        local_tasks=frozenset({"10.0.0.6"}),
        no_snat_tasks=frozenset({"10.0.0.6"}),
    )
    assert balance.snat_update_script("t", LOCAL_MESH, moved) == (
        "delete element inet t open4 { 10.0.0.5 }\nadd element inet t open4 { 10.0.0.6 }\n"
    )
    assert balance.snat_update_script("t", LOCAL_MESH, LOCAL_MESH) == ""


def test_mesh_reaches_remote_backends_only_with_an_address_of_that_family() -> None:
    assert [LOCAL_MESH.can_reach(address) for address in ("10.0.0.5", "10.0.0.9", "fd00::9")] == [True, True, False]
    assert [
        IngressMesh(local_tasks=LOCAL_MESH.local_tasks).can_reach(address) for address in ("10.0.0.5", "10.0.0.9")
    ] == [
        True,
        False,
    ]
