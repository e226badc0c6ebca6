"""The nftables table that keeps encrypted networks inside the tunnel, whatever becomes of the tunnel. Texts for nft.

A VXLAN packet with the number of an encrypted network passes through the WireGuard device and nowhere else, in or out; and through
that device passes nothing else. The number is at bits 96 to 119 behind the start of the UDP header. These packets are no
connections, so they are not tracked; those inside them are.
"""

from __future__ import annotations

from collections.abc import Collection

from worker.network.wireguard.keys import TUNNEL_PREFIX


def table_script(name: str, interface: str, networks: Collection[tuple[int, int]]) -> str:
    """For networks by (VXLAN number, UDP port); replaces what is there under that name."""
    ports = sorted({port for _, port in networks})
    among = f"udp dport {{ {', '.join(map(str, ports))} }} accept" if ports else "drop"
    inside = f"ip6 saddr {TUNNEL_PREFIX} ip6 daddr {TUNNEL_PREFIX} {among}"
    outside = "\n    ".join(_drop_rule(port, networks) for port in ports)
    return f"""{delete_script(name)}
table inet {name} {{
  chain incoming {{
    type filter hook prerouting priority raw; policy accept;
    iifname "{interface}" notrack
    iifname "{interface}" {inside}
    iifname "{interface}" drop
    {outside}
  }}
  chain sent {{
    type filter hook output priority raw; policy accept;
    oifname "{interface}" notrack
  }}
  chain outgoing {{
    type filter hook postrouting priority raw; policy accept;
    oifname "{interface}" {inside}
    oifname "{interface}" drop
    {outside}
  }}
}}
"""


def delete_script(name: str) -> str:
    """Idempotent."""
    return f"table inet {name}\ndelete table inet {name}"


def _drop_rule(port: int, networks: Collection[tuple[int, int]]) -> str:
    numbers = sorted(number for number, at in networks if at == port)
    return f"udp dport {port} @th,96,24 {{ {', '.join(map(str, numbers))} }} drop"
