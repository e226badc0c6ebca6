"""Generates nftables scripts that balance a frontend (a VIP or a published port) across its backends, without I/O.

A map dispatches each frontend to its own chain, which picks a backend round-robin. Established connections are tracked, so they keep
their backend when the chain changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address

import msgspec

Backends = tuple[str, ...]  # DNAT targets in nft syntax: "10.0.0.5" or "10.0.0.5 . 80"
HELD: Backends = ("held",)  # drops the first packet of a connection, which the client repeats until there is a backend
MAX_EXEMPT_CLIENTS = 48  # each takes two of the 128 expressions that a rule can have


@dataclass(frozen=True)
class HeldPorts:
    """Holds the connections to some TCP `ports` of a VIP, except those from `exempt_clients`. All others go to `backends`."""

    ports: tuple[int, ...]
    exempt_clients: tuple[str, ...]
    backends: Backends


Destination = Backends | HeldPorts


class LoadBalancerFrontend(msgspec.Struct, frozen=True, order=True):
    """Identifies a VIP or published port by its nft `map`, `key` and `chain`. Only ports set `protocol` and `port`."""

    map: str
    key: str
    chain: str
    protocol: str = ""
    port: int = 0


def nft_vip_frontend(vip: str) -> LoadBalancerFrontend:
    return LoadBalancerFrontend(f"vips{ip_address(vip).version}", vip, "v_" + vip.replace(".", "_").replace(":", "_"))


def nft_port_frontend(protocol: str, port: int) -> LoadBalancerFrontend:
    return LoadBalancerFrontend("ports", f"{protocol} . {port}", f"p_{protocol}_{port}", protocol, port)


def nft_vip_table_script(name: str) -> str:
    """Return the script for a client namespace's empty VIP table.

    Outgoing connections to a VIP go to a backend, or are rejected if the VIP has no backends. The rules see only the first packet of a
    connection.
    """
    return f"""table inet {name}
flush table inet {name}
table inet {name} {{
  set dead4 {{ type ipv4_addr; }}
  set dead6 {{ type ipv6_addr; }}
  map vips4 {{ type ipv4_addr : verdict; }}
  map vips6 {{ type ipv6_addr : verdict; }}
  chain output {{
    type nat hook output priority -100; policy accept;
    ip daddr vmap @vips4
    ip6 daddr vmap @vips6
    ip daddr @dead4 reject with icmpx port-unreachable
    ip6 daddr @dead6 reject with icmpx port-unreachable
  }}
}}
flush map inet {name} vips4
flush map inet {name} vips6
flush set inet {name} dead4
flush set inet {name} dead6
"""


class IngressMesh(msgspec.Struct, frozen=True, kw_only=True):
    """Describes this host's side of the ingress network.

    `interface` is the bridge, and `host_addresses` are the host's addresses on that bridge. `local_tasks` holds the addresses of this
    node's tasks. `no_snat_tasks` holds the addresses of the tasks that receive the real client IP. With `relays_ipv6`, the
    relay process accepts the TCP connections of IPv6 clients.
    """

    interface: str = ""
    host_addresses: tuple[str, ...] = ()
    local_tasks: frozenset[str] = frozenset()
    no_snat_tasks: frozenset[str] = frozenset()
    relays_ipv6: bool = False

    def can_reach(self, address: str) -> bool:
        """Return whether the task is reachable. A remote task requires this host to have an ingress address of the same IP version."""
        return address in self.local_tasks or any(
            _ip_version(host_ip) == _ip_version(address) for host_ip in self.host_addresses
        )


def snat_update_script(table: str, before: IngressMesh, after: IngressMesh) -> str:
    """Return the commands that update the SNAT rules from `before` to `after`.

    Traffic to `no_snat_tasks` keeps its source address, and worker/network/services/return_path.py routes the replies. Traffic to
    other tasks is SNATed to the host's ingress address.
    """
    lines = []
    for version in (4, 6):
        old, new = ({a for a in mesh.no_snat_tasks if _ip_version(a) == version} for mesh in (before, after))
        for verb, addresses in (("delete", old - new), ("add", new - old)):
            if addresses:
                lines.append(f"{verb} element inet {table} open{version} {{ {', '.join(sorted(addresses))} }}")
    if (before.interface, before.host_addresses) != (after.interface, after.host_addresses):
        lines.append(f"flush chain inet {table} postrouting")
        for host_ip in after.host_addresses:
            family = "ip" if _ip_version(host_ip) == 4 else "ip6"
            match = f'oifname "{after.interface}" ct status dnat {family} daddr != @open{_ip_version(host_ip)}'
            lines.append(f"add rule inet {table} postrouting {match} snat {family} to {host_ip}")
    return "".join(line + "\n" for line in lines)


def _ip_version(address: str) -> int:
    return 6 if ":" in address else 4


def nft_port_table_script(name: str) -> str:
    """Return the script for the host's empty table of service ports.

    Hairpin and loopback traffic that stays on this host is masqueraded afterward, by the table in
    worker/network/firewall/firewall.py.
    """
    return f"""table inet {name} {{
  set open4 {{ type ipv4_addr; }}
  set open6 {{ type ipv6_addr; }}
  set closed {{ type inet_proto . inet_service; }}
  map ports {{ type inet_proto . inet_service : verdict; }}
  chain refuse {{
    type filter hook input priority filter; policy accept;
    meta l4proto != {{ tcp, udp, sctp }} accept
    meta l4proto tcp meta l4proto . th dport @closed fib daddr type local reject with tcp reset
    meta l4proto . th dport @closed fib daddr type local reject with icmpx port-unreachable
  }}
  chain postrouting {{
    type nat hook postrouting priority srcnat - 1; policy accept;
  }}
  chain prerouting {{
    type nat hook prerouting priority dstnat; policy accept;
    fib daddr type local meta l4proto {{ tcp, udp, sctp }} meta l4proto . th dport vmap @ports
  }}
  chain output {{
    type nat hook output priority -100; policy accept;
    ip6 daddr ::1 return
    fib daddr type local meta l4proto {{ tcp, udp, sctp }} meta l4proto . th dport vmap @ports
  }}
}}
"""


def nft_frontend_update_script(
    table: str, before: Mapping[LoadBalancerFrontend, Destination], after: Mapping[LoadBalancerFrontend, Destination]
) -> str:
    """Return the commands that change `before` into `after`, or "" if they are equal. A frontend without backends rejects connections."""
    lines: list[str] = []
    for frontend in sorted(before.keys() | after.keys()):
        old, new = before.get(frontend), after.get(frontend)
        if old != new:
            lines += _reject_set_commands(table, frontend, old, new)
            if new:
                lines += _write_chain_commands(table, frontend, new, fresh=not old)
            elif old:
                lines += _delete_chain_commands(table, frontend)
    return "".join(line + "\n" for line in lines)


def removed_backend_addresses(
    before: Mapping[LoadBalancerFrontend, Destination], after: Mapping[LoadBalancerFrontend, Destination]
) -> set[str]:
    removed = set()
    for frontend, old in before.items():
        removed |= backend_ips(_backends_of(old) - _backends_of(after.get(frontend, ())))
    return removed


def _backends_of(destination: Destination) -> set[str]:
    return set(destination.backends if isinstance(destination, HeldPorts) else destination)


def backend_ips(backends: Iterable[str]) -> set[str]:
    return {backend.split()[0] for backend in backends if backend not in HELD}


def _write_chain_commands(
    table: str, frontend: LoadBalancerFrontend, backends: Destination, *, fresh: bool
) -> Iterator[str]:
    """Yield the commands that replace the frontend's rules.

    A packet that is in the chain during a commit still runs the old rules, but finds their round-robin map empty. The last rule
    therefore names a backend without a lookup.
    """
    yield f"add chain inet {table} {frontend.chain}"
    yield f"flush chain inet {table} {frontend.chain}"
    if isinstance(backends, HeldPorts):
        yield from _hold_rules(table, frontend, backends)
    elif backends == HELD:
        yield f"add rule inet {table} {frontend.chain} drop"
    else:
        yield from _dnat_rules(table, frontend, backends)
    if fresh:
        yield f"add element inet {table} {frontend.map} {{ {frontend.key} : jump {frontend.chain} }}"


def _hold_rules(table: str, frontend: LoadBalancerFrontend, held: HeldPorts) -> Iterator[str]:
    """Yield rules without sets, which a packet could find empty during a commit."""
    rule = f"add rule inet {table} {frontend.chain}"
    family = "ip" if _ip_version(frontend.key) == 4 else "ip6"
    exemptions = "".join(f"{family} saddr != {address} " for address in held.exempt_clients[:MAX_EXEMPT_CLIENTS])
    for port in held.ports:
        yield f"{rule} {exemptions}tcp dport {port} drop"
    yield from _dnat_rules(table, frontend, held.backends)
    yield f"{rule} reject with icmpx port-unreachable"


def _dnat_rules(table: str, frontend: LoadBalancerFrontend, backends: Backends) -> Iterator[str]:
    for version, family in ((4, "ip"), (6, "ip6")):
        targets = [b for b in backends if ip_address(b.split()[0]).version == version]
        rule = f"add rule inet {table} {frontend.chain} {_protocol_match(frontend, version)}dnat {family} to"
        if len(targets) > 1:
            yield f"{rule} {_round_robin_target(targets)}"
        if targets:
            yield f"{rule} {_fixed_target(targets[0])}"


def _protocol_match(frontend: LoadBalancerFrontend, version: int) -> str:
    """Return the match for a published port's rule. Its chain sees both IP versions, and DNAT to a port requires a protocol."""
    return "" if not frontend.protocol else f"meta nfproto ipv{version} meta l4proto {frontend.protocol} "


def _round_robin_target(backends: Sequence[str]) -> str:
    choices = ", ".join(f"{number} : {backend}" for number, backend in enumerate(backends))
    return f"numgen inc mod {len(backends)} map {{ {choices} }}"


def _fixed_target(backend: str) -> str:
    address, _, port = backend.partition(" . ")
    if not port:
        return address
    if _ip_version(address) == 6:
        return f"[{address}]:{port}"
    return f"{address}:{port}"


def _delete_chain_commands(table: str, frontend: LoadBalancerFrontend) -> Iterator[str]:
    yield f"delete element inet {table} {frontend.map} {{ {frontend.key} }}"
    yield f"flush chain inet {table} {frontend.chain}"
    yield f"delete chain inet {table} {frontend.chain}"


def _reject_set_commands(
    table: str, frontend: LoadBalancerFrontend, old: Destination | None, new: Destination | None
) -> Iterator[str]:
    """Yield the commands that make a frontend without backends reject connections instead of letting them time out."""
    set_name = "closed" if frontend.protocol else frontend.map.replace("vips", "dead")
    if new == ():
        yield f"add element inet {table} {set_name} {{ {frontend.key} }}"
    elif old == ():
        yield f"delete element inet {table} {set_name} {{ {frontend.key} }}"
