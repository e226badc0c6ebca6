"""Preserves client IPs on published ports by returning each reply through the node that accepted the connection.

Any node can forward a connection to a task without SNAT. The task's namespace identifies the forwarding node by the suffix of that
node's MAC address on the ingress network, and sends replies to that MAC address instead of the gateway's. The rules do not depend on
the set of nodes:

* The suffix of the source MAC address becomes the mark of the connection and of its replies. On egress, the mark is written into the
  destination MAC address. All MAC addresses on the network share a prefix (`derive_mac`).
* The suffix is also the conntrack zone for the original direction. A client that connects to two nodes from the same port thus creates
  two connections, and the `input` chain gives the second one a different source port.

All calls block and must run in a pool thread. Kernels before 5.16 lack support, so their tasks see a stand-in address
instead of the client's (worker/network/services/relayed_clients.py).
"""

from __future__ import annotations

from functools import cache
from pathlib import Path

from worker.network.kernel import expressions as nf
from worker.network.kernel import namespaces, nft, rtnl
from worker.network.kernel.netlink import NETLINK_NETFILTER, NetlinkMessage, NetlinkSocket
from worker.network.kernel.nft import NftError, delete_table_script

TABLE = "shoal_return"
_FAMILIES = {"inet": nf.INET, "netdev": nf.NETDEV}
_LOOPBACK = "lo"  # exists in every namespace
# Each is an (offset, length) in the Ethernet header. _SOURCE_ZONE_BYTES is the part of the source MAC suffix that fits in a conntrack zone.
_DESTINATION_SUFFIX, _SOURCE_SUFFIX, _SOURCE_ZONE_BYTES = (2, 4), (8, 4), (10, 2)

_Rules = tuple[tuple[bytes, ...], ...]


@cache
def is_return_path_supported() -> bool:
    """Return whether the kernel supports the return path rules. The first call must run in a pool thread."""
    try:
        return bool(_expected_rules(_LOOPBACK))
    except (NftError, OSError):
        return False


def has_return_path_rules(interface: str) -> bool:
    """Return whether the calling thread's namespace has exactly the expected rules for its ingress interface."""
    return _read_rules() == _expected_rules(interface)


@cache
def _expected_rules(interface: str) -> _Rules:
    """Return the expected result of `_read_rules`, obtained by installing the rules in a temporary namespace."""

    def install_and_read() -> _Rules:
        if interface != _LOOPBACK:
            with NetlinkSocket() as sock:
                sock.send(rtnl.new_link(interface, "bridge"))
        _write_rules(interface)
        return _read_rules()

    return namespaces.run_in_temporary_netns(install_and_read)


def _read_rules() -> _Rules:
    return tuple(rules for family in _FAMILIES.values() for rules in nf.read_nft_ruleset(family, TABLE))


def install_return_path_rules(path: Path, interface: str) -> None:
    """Install the rules in the namespace if the kernel supports them. Idempotent. Raises NftError or OSError."""
    if is_return_path_supported():
        namespaces.run_in_netns(path, lambda: _install(interface))


def _install(interface: str) -> None:
    if has_return_path_rules(interface):
        return
    # Use loose reverse path filtering, because the route to the client may use another interface.
    Path(f"/proc/sys/net/ipv4/conf/{interface}/rp_filter").write_text("2")
    _write_rules(interface)


def _write_rules(interface: str) -> None:
    nft.apply_nft_script(_table_script(interface))
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        sock.send_batch(nf.SUBSYSTEM, *_raw_rules(interface))


def _table_script(interface: str) -> str:
    """Return the script that replaces the tables. It contains everything except `_raw_rules`."""
    old = "".join(delete_table_script(TABLE, family) for family in _FAMILIES)
    return f"""{old}table inet {TABLE} {{
  chain zone {{
    type filter hook prerouting priority raw; policy accept;
  }}
  chain remember {{
    type filter hook prerouting priority mangle; policy accept;
  }}
  chain input {{
    type nat hook input priority 100; policy accept;
  }}
  chain answer {{
    type filter hook postrouting priority mangle; policy accept;
    oifname "{interface}" meta mark set 0
    oifname "{interface}" ct direction reply meta mark set ct mark
  }}
}}
table netdev {TABLE} {{
  chain leave {{
    type filter hook egress device "{interface}" priority filter; policy accept;
  }}
}}
"""


def _raw_rules(interface: str) -> tuple[NetlinkMessage, ...]:
    """Build the rules that copy MAC address bytes. They bypass nft so that a mark is read and written in the same byte order."""
    inbound = nf.nft_load_meta(nf.INPUT_NAME), nf.nft_match_equal(nf.pack_interface_name(interface))
    original = nf.nft_load_conntrack(nf.CT_DIRECTION), nf.nft_match_equal(nf.ORIGINAL)
    zone = nf.nft_load_link_layer(*_SOURCE_ZONE_BYTES), nf.nft_store_conntrack(nf.CT_ZONE, original=True)
    remember = nf.nft_load_link_layer(*_SOURCE_SUFFIX), nf.nft_store_conntrack(nf.CT_MARK)
    leave = nf.nft_load_meta(nf.MARK), nf.nft_match_not_equal(bytes(4)), nf.nft_store_link_layer(*_DESTINATION_SUFFIX)
    return (
        nf.nft_append_rule(nf.INET, TABLE, "zone", *inbound, *zone),
        nf.nft_append_rule(nf.INET, TABLE, "remember", *inbound, *original, *remember),
        nf.nft_append_rule(nf.NETDEV, TABLE, "leave", *leave),
    )
