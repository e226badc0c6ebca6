"""Maintains the host's nftables table for network isolation, masquerading and published container ports.

All rules are in one inet table in the daemon's namespace. Networks and ports are elements of sets and maps, so the number of rules is
constant. Another table can still drop what this one accepts: a FORWARD policy set by another tool cannot be overridden here. Cluster
services use a separate table (worker/network/services/balance.py).

Containers are blocked from the VXLAN ports of cluster nodes; otherwise they could inject traffic into networks they are not attached
to. A container on an internal network can reach no host address except its gateway. Source addresses are checked earlier, by
worker/network/firewall/antispoofing.py.

Traffic is forwarded to a bridge only if it belongs to an established connection or arrived through a published port. Other networks
and external hosts can therefore reach only a container's published ports, even if they have a route to its address. With
`enable_icc=false`, bridge port isolation separates the containers of one network (worker/network/sandbox/plumbing.py).

A recovery rehearsal treats all bridges like internal networks, except that connections from outside still arrive, and that the host's
own addresses are closed too, apart from the ports of services.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from typing import NamedTuple

import msgspec

from worker.network.firewall.uplinks import UPLINK_CHAIN, UplinkFilter, uplink_filter_commands
from worker.network.kernel.nft import NftContext
from worker.network.model.live import BridgeFirewallRules

_OUTBOUND_CHAINS = """  chain outbound {
    ct direction reply accept
    icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
    drop
  }
  chain outbound_forward {
    type filter hook forward priority filter; policy accept;
    iifname @bridges oifname != @bridges goto outbound
  }
  chain outbound_input {
    type filter hook input priority filter; policy accept;
    tcp dport @served accept
    iifname @bridges goto outbound
  }
"""


class PortForward(msgspec.Struct, frozen=True):
    """Forwards one host port to a container address. An empty `host_ip` matches every host address of that IP version."""

    protocol: str
    host_ip: str
    host_port: int
    address: str
    port: int
    version: int


class VxlanFilter(NamedTuple):
    """Admits VXLAN packets with these VNIs on the UDP `port` only from the addresses in `senders`, or through WireGuard."""

    port: int = 0
    vnis: frozenset[int] = frozenset()
    senders: frozenset[str] = frozenset()


def firewall_table_script(name: str) -> str:
    """Return the script that creates the table with empty sets."""
    return f"""table inet {name} {{
  set bridges {{ type ifname; }}
  set internal {{ type ifname; }}
  set masquerade4 {{ type ipv4_addr; flags interval; }}
  set masquerade6 {{ type ipv6_addr; flags interval; }}
  set own4 {{ type ipv4_addr; flags interval; }}
  set own6 {{ type ipv6_addr; flags interval; }}
  set served {{ type inet_service; }}
  set hosts4 {{ type ipv4_addr . inet_service; }}
  set hosts6 {{ type ipv6_addr . inet_service; }}
  set tunnel_ports {{ type inet_service; }}
  set senders4 {{ type ipv4_addr; }}
  set senders6 {{ type ipv6_addr; }}
  map any4 {{ type inet_proto . inet_service : ipv4_addr . inet_service; }}
  map any6 {{ type inet_proto . inet_service : ipv6_addr . inet_service; }}
  map at4 {{ type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service; }}
  map at6 {{ type ipv6_addr . inet_proto . inet_service : ipv6_addr . inet_service; }}
  chain published {{
    meta l4proto != {{ tcp, udp, sctp }} return
    ip6 daddr ::1 return comment "cannot leave the loopback: refused at once, so that clients go on to 127.0.0.1"
    dnat ip to ip daddr . meta l4proto . th dport map @at4
    dnat ip to meta l4proto . th dport map @any4
    dnat ip6 to ip6 daddr . meta l4proto . th dport map @at6
    dnat ip6 to meta l4proto . th dport map @any6
  }}
  chain raw {{
    type filter hook prerouting priority raw; policy accept;
    iifname != "lo" ip daddr 127.0.0.0/8 drop comment "route_localnet is for the host's own packets only"
    iifname @bridges goto contained
    goto untracked
  }}
  chain contained {{
    ip daddr . udp dport @hosts4 drop
    ip6 daddr . udp dport @hosts6 drop
    udp dport @tunnel_ports fib daddr type local drop comment "VXLAN listens on all addresses, advertised or not"
  }}
  chain sent {{
    type filter hook output priority raw; policy accept;
    goto untracked
  }}
  chain untracked {{
    ip daddr . udp dport @hosts4 notrack comment "a tunnel's packets are no connections; those inside are tracked"
    ip6 daddr . udp dport @hosts6 notrack
    udp dport @tunnel_ports fib daddr type local notrack
  }}
  chain vxlan_sender {{
    ip saddr @senders4 return
    ip6 saddr @senders6 return
    iifname != "wg-shoal*" drop
  }}
  chain vxlan_input {{
  }}
  chain input {{
    type filter hook input priority filter; policy accept;
    meta l4proto udp jump vxlan_input
    iifname @internal tcp dport @served drop
    iifname @internal fib daddr type local fib daddr . iif type != local drop
  }}
  chain prerouting {{
    type nat hook prerouting priority dstnat; policy accept;
    fib daddr type local jump published
  }}
  chain output {{
    type nat hook output priority -100; policy accept;
    fib daddr type local jump published
  }}
  chain postrouting {{
    type nat hook postrouting priority srcnat; policy accept;
    oifname @bridges ip saddr 127.0.0.0/8 masquerade
    oifname @bridges ct status dnat ip saddr @own4 masquerade comment "the answer must come back through the host"
    oifname @bridges ct status dnat ip6 saddr @own6 masquerade
    oifname != @bridges ip saddr @masquerade4 masquerade
    oifname != @bridges ip6 saddr @masquerade6 masquerade
  }}
  chain {UPLINK_CHAIN} {{
  }}
  chain forward {{
    type filter hook forward priority filter; policy accept;
    iifname @internal drop
    oifname @internal drop
    oifname @bridges ct state established,related accept
    oifname @bridges ct status dnat accept
    oifname @bridges drop
    jump {UPLINK_CHAIN}
  }}
}}
"""


def _outbound_script(name: str) -> str:
    """Return the script that adds the chains which let containers connect only to each other."""
    return f"table inet {name} {{\n{_OUTBOUND_CHAINS}}}\n"


def nft_network_commands(name: str, rules: BridgeFirewallRules, verb: str = "add") -> str:
    interface = f'"{rules.interface}"'
    lines = [_element_command(verb, name, "bridges", [interface])]
    if rules.internal:
        lines.append(_element_command(verb, name, "internal", [interface]))
    for version in (4, 6):
        subnets = [str(s) for s in rules.subnets if s.version == version]
        lines.append(_element_command(verb, name, f"own{version}", subnets))
        if rules.masquerade and not rules.internal:
            lines.append(_element_command(verb, name, f"masquerade{version}", subnets))
    return "".join(lines)


def nft_port_forward_commands(name: str, ports: Iterable[PortForward], verb: str = "add") -> str:
    maps: dict[str, list[str]] = {}
    for port in ports:
        key = f"{port.protocol} . {port.host_port}"
        if port.host_ip:
            key = f"{port.host_ip} . {key}"
        kind = f"{'at' if port.host_ip else 'any'}{port.version}"
        maps.setdefault(kind, []).append(f"{key} : {port.address} . {port.port}" if verb == "add" else key)
    return "".join(_element_command(verb, name, kind, elements) for kind, elements in maps.items())


def nft_blocked_host_commands(name: str, hosts: Iterable[tuple[str, int]], verb: str = "add") -> str:
    """Return the commands that add or delete the data path endpoints that containers must not reach."""
    by_version: dict[int, list[str]] = {}
    for address, port in sorted(hosts):
        by_version.setdefault(6 if ":" in address else 4, []).append(f"{address} . {port}")
    return "".join(_element_command(verb, name, f"hosts{version}", items) for version, items in by_version.items())


def _vxlan_filter_commands(name: str, before: VxlanFilter, after: VxlanFilter) -> str:
    script = ""
    for verb, addresses in (("delete", before.senders - after.senders), ("add", after.senders - before.senders)):
        script += _element_command(verb, name, "senders4", sorted(a for a in addresses if ":" not in a))
        script += _element_command(verb, name, "senders6", sorted(a for a in addresses if ":" in a))
    if (before.port, before.vnis) != (after.port, after.vnis):
        script += f"flush chain inet {name} vxlan_input\n"
        if vnis := ", ".join(map(str, sorted(after.vnis))):
            match = f"udp dport {after.port} @th,96,24 {{ {vnis} }}"  # the VNI starts 96 bits into the datagram
            script += f"add rule inet {name} vxlan_input {match} goto vxlan_sender\n"
    return script


def _tunnel_port_elements(name: str, hosts: Iterable[tuple[str, int]]) -> str:
    return _element_command("add", name, "tunnel_ports", _port_strings({port for _, port in hosts}))


def _port_strings(ports: Iterable[int]) -> list[str]:
    return [str(port) for port in sorted(ports)]


def _element_command(verb: str, name: str, kind: str, elements: Sequence[str]) -> str:
    return f"{verb} element inet {name} {kind} {{ {', '.join(elements)} }}\n" if elements else ""


class Firewall:
    """Applies changes to the host's table. Each incremental change is one transaction and takes well under a millisecond."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._nft = NftContext()
        self._vxlan_filter = VxlanFilter()
        self._data_paths: frozenset[tuple[str, int]] = frozenset()
        self.extra_chains: Callable[[str], str] = lambda _: ""  # renders them for a table name
        self.uplink_filter = UplinkFilter()
        self.blocks_outbound = False  # applied by `rebuild`
        self.listening_ports: frozenset[int] | None = None  # None until the services are known

    @property
    def tunnel_ports(self) -> set[int]:
        return {port for _, port in self._data_paths}

    def render_nft_script(
        self, networks: Iterable[BridgeFirewallRules], ports: Iterable[PortForward], table: str
    ) -> str:
        elements = "".join(nft_network_commands(table, rules) for rules in networks)
        elements += nft_blocked_host_commands(table, self._data_paths)
        elements += _element_command("add", table, "served", _port_strings(self.listening_ports or ()))
        elements += _tunnel_port_elements(table, self._data_paths)
        elements += _vxlan_filter_commands(table, VxlanFilter(), self._vxlan_filter)
        elements += uplink_filter_commands(table, self.uplink_filter)
        if self.blocks_outbound:
            elements += _outbound_script(table)
        return (
            firewall_table_script(table) + self.extra_chains(table) + elements + nft_port_forward_commands(table, ports)
        )

    def rebuild(self, networks: Collection[BridgeFirewallRules], ports: Collection[PortForward]) -> None:
        """Replace the table with one that has exactly these networks and ports."""
        self._nft.replace_nat_table(self._name, partial(self.render_nft_script, networks, ports))

    def add_network(self, rules: BridgeFirewallRules) -> None:
        self._nft.apply(nft_network_commands(self._name, rules))

    def remove_network(self, rules: BridgeFirewallRules) -> None:
        self._nft.apply(nft_network_commands(self._name, rules, "delete"))

    def block_data_path_endpoints(self, hosts: frozenset[tuple[str, int]]) -> None:
        """Block container access to `hosts`, the (address, UDP port) of every node's data path."""
        removed, added = self._data_paths - hosts, hosts - self._data_paths
        if script := nft_blocked_host_commands(self._name, removed, "delete") + nft_blocked_host_commands(
            self._name, added
        ):
            script += f"flush set inet {self._name} tunnel_ports\n"
            script += _tunnel_port_elements(self._name, hosts)
            self._nft.apply(script)
            self._data_paths = hosts

    def filter_vxlan(self, desired: VxlanFilter) -> None:
        if script := _vxlan_filter_commands(self._name, self._vxlan_filter, desired):
            self._nft.apply(script)
            self._vxlan_filter = desired

    def filter_uplinks(self, desired: UplinkFilter) -> None:
        """Replace the filter. If that raises NftError, the next `rebuild` applies it."""
        if desired != self.uplink_filter:
            self.uplink_filter = desired
            flush = f"flush chain inet {self._name} {UPLINK_CHAIN}\n"
            self._nft.apply(flush + uplink_filter_commands(self._name, desired))

    def set_listening_ports(self, ports: Collection[int]) -> None:
        """Set the TCP ports on which this node listens for services. Internal networks are blocked from them."""
        current = self.listening_ports or frozenset()
        removed = current.difference(ports)
        added = set(ports) - current
        script = _element_command("delete", self._name, "served", _port_strings(removed))
        if script := script + _element_command("add", self._name, "served", _port_strings(added)):
            self._nft.apply(script)
        self.listening_ports = frozenset(ports)

    def update_forwards(self, removed: Iterable[PortForward], added: Iterable[PortForward]) -> None:
        script = nft_port_forward_commands(self._name, removed, "delete") + nft_port_forward_commands(self._name, added)
        if script:
            self._nft.apply(script)

    def close(self) -> None:
        """Close the nft context. The table stays in place for the running containers."""
        self._nft.close()
