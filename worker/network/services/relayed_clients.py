"""Keeps an outside client whose address is lost from looking like a task's neighbor, which mail servers and others trust.

A connection that the relay accepts over IPv6, or that a node forwards with SNAT, leaves that node from its ingress address, as the
web proxy's connections do. The node therefore marks it with a DSCP value, and the task's namespace replaces the source address of
marked connections. The replacement exists only there, so it needs no routes, and nodes of earlier releases just ignore the mark.

The functions that apply rules block, and must run in a pool thread.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from ipaddress import IPv4Network, IPv6Network, ip_address
from pathlib import Path

from worker.network.kernel import namespaces, nft
from worker.network.kernel.nft import NftError, delete_table_script
from worker.network.relay.wire import OUTSIDE_CLIENT_DSCP

TABLE = "shoal_relayed"
# These are reserved, so they name no real client. Unlike private, shared and loopback addresses, they are not in common allow lists.
_STAND_IN_ADDRESSES = {4: ("240.0.0.1", "192.0.0.8"), 6: ("100::1", "2001:db8::1")}

Subnet = IPv4Network | IPv6Network


def can_mark_packets() -> bool:
    """Some kernels forbid rules that modify packets in a user namespace."""
    script = "table inet probe { chain probe { ip dscp set 1; }; }\n"
    try:
        namespaces.run_in_temporary_netns(lambda: nft.apply_nft_script(script))
    except (NftError, OSError):
        return False
    return True


def marking_script(table: str) -> str:
    """Return the chain for the host's firewall table. It leaves containers and loopback clients unmarked."""
    match = "oifname @bridges ct direction original ct status snat"
    return f"""table inet {table} {{
  chain relayed {{
    type filter hook postrouting priority srcnat + 1; policy accept;
    {match} ct original ip saddr != @own4 ct original ip saddr != 127.0.0.0/8 ip dscp set {OUTSIDE_CLIENT_DSCP}
    {match} ct original ip6 saddr != @own6 ip6 dscp set {OUTSIDE_CLIENT_DSCP}
  }}
}}
"""


def install_stand_in_rules(
    namespace: Path, interface: str, ingress_subnets: Iterable[Subnet], task_subnets: Collection[Subnet]
) -> None:
    """Replace the rules in a task's namespace. Raises NftError or OSError."""
    script = delete_table_script(TABLE, "inet")
    script += f"add table inet {TABLE}\n"
    script += f"add chain inet {TABLE} input {{ type nat hook input priority 99; }}\n"
    for subnet in ingress_subnets:
        family = "ip" if subnet.version == 4 else "ip6"
        match = f'iifname "{interface}" {family} saddr {subnet} {family} dscp {OUTSIDE_CLIENT_DSCP}'
        address = choose_stand_in_address(subnet.version, task_subnets)
        script += f"add rule inet {TABLE} input {match} snat {family} to {address}\n"
    namespaces.run_in_netns(namespace, lambda: nft.apply_nft_script(script))


def choose_stand_in_address(version: int, task_subnets: Collection[Subnet]) -> str:
    usual, alternative = _STAND_IN_ADDRESSES[version]
    return alternative if any(ip_address(usual) in subnet for subnet in task_subnets) else usual
