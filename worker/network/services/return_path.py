"""The way back to whoever connected to a published port: the client's own address reaches the task, and answers take the way back.

A connection may come in by any node, which leads it to the task without hiding the client. So in the task's namespace each one is
remembered with the node that sent it, by the end of that node's MAC address on the ingress network, and the answers go to that
MAC address instead of the gateway's. Constant rules, whatever nodes there are:

* the end of the source MAC address is the connection's mark, and that of each answer; as the packet leaves, it becomes the end of the
  destination MAC address (all addresses on the network begin alike: ipam.mac_of),
* it is the connection's zone on the way in, too: a client that uses one port towards two nodes at once has two connections here, and the
  second one gets another source port (the chain `input` is there for that).

Blocking: for pool threads. Kernels before 5.16 cannot do this; then nodes show the task their own addresses (ingress.py).
"""

from __future__ import annotations

from functools import cache
from pathlib import Path

from worker.network.kernel import expressions as nf
from worker.network.kernel import namespaces, nft, rtnl
from worker.network.kernel.netlink import NETLINK_NETFILTER, Message, NetlinkSocket
from worker.network.kernel.nft import NftError

TABLE = "shoal_return"
_FAMILIES = {"inet": nf.INET, "netdev": nf.NETDEV}
_LOOPBACK = "lo"  # every namespace has it
# Where in a frame's header (offset, length): the ends of its destination's and of its source's address, and as much of the latter as a
# zone takes.
_DESTINATION_SUFFIX, _SOURCE_SUFFIX, _SOURCE_ZONE_BYTES = (2, 4), (8, 4), (10, 2)

_Rules = tuple[tuple[bytes, ...], ...]


@cache
def is_supported() -> bool:
    """Whether this kernel can do it. The first call is for a pool thread."""
    try:
        return bool(_expected_rules(_LOOPBACK))
    except (NftError, OSError):
        return False


def is_installed(interface: str) -> bool:
    """For pool threads: whether the calling thread's namespace has exactly the rules for its interface on the ingress network."""
    return _read_rules() == _expected_rules(interface)


@cache
def _expected_rules(interface: str) -> _Rules:
    """As `_read` gives them: tried in a namespace that goes at once."""

    def install_and_read() -> _Rules:
        if interface != _LOOPBACK:
            with NetlinkSocket() as sock:
                sock.send(rtnl.new_link(interface, "bridge"))
        _write_rules(interface)
        return _read_rules()

    return namespaces.run_in_new(install_and_read)


def _read_rules() -> _Rules:
    return tuple(found for family in _FAMILIES.values() for found in nf.read_ruleset(family, TABLE))


def install(path: Path, interface: str) -> None:
    """Bring the rules into the namespace, where the kernel can do it. Idempotent. Raises NftError, OSError."""
    if is_supported():
        namespaces.run_in(path, lambda: _install(interface))


def _install(interface: str) -> None:
    if is_installed(interface):
        return
    # The client need not be where the routes of the namespace lead to by this interface.
    Path(f"/proc/sys/net/ipv4/conf/{interface}/rp_filter").write_text("2")
    _write_rules(interface)


def _write_rules(interface: str) -> None:
    nft.apply_script(_table_script(interface))
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        sock.send_batch(nf.SUBSYSTEM, *_raw_rules(interface))


def _table_script(interface: str) -> str:
    """All but `_byte_rules`, instead of what is there."""
    old = "".join(f"table {family} {TABLE}\ndelete table {family} {TABLE}\n" for family in _FAMILIES)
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


def _raw_rules(interface: str) -> tuple[Message, ...]:
    """The rules that move bytes of addresses: they must leave a mark in the order in which they came into it."""
    arrives = nf.load_meta(nf.INPUT_NAME), nf.match_equal(nf.pack_interface_name(interface))
    first = nf.load_ct(nf.CT_DIRECTION), nf.match_equal(nf.ORIGINAL)
    zone = nf.load_link_layer(*_SOURCE_ZONE_BYTES), nf.store_ct(nf.CT_ZONE, original=True)
    remember = nf.load_link_layer(*_SOURCE_SUFFIX), nf.store_ct(nf.CT_MARK)
    leave = nf.load_meta(nf.MARK), nf.match_not_equal(bytes(4)), nf.store_link_layer(*_DESTINATION_SUFFIX)
    return (
        nf.append_rule(nf.INET, TABLE, "zone", *arrives, *zone),
        nf.append_rule(nf.INET, TABLE, "remember", *arrives, *first, *remember),
        nf.append_rule(nf.NETDEV, TABLE, "leave", *leave),
    )
