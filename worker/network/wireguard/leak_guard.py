"""Generates the nftables table that prevents encrypted networks from leaking plaintext, even if the WireGuard device fails.

VXLAN packets with the VNI of an encrypted network may enter or leave only through the WireGuard device, and only VXLAN may pass
through that device. The VNI is at bits 96 to 119 from the start of the UDP header. The outer packets bypass conntrack; the inner
ones are tracked.
"""

from __future__ import annotations

from collections.abc import Collection

from worker.network.kernel.nft import delete_table_script
from worker.network.wireguard.keys import TUNNEL_PREFIX


def leak_guard_table_script(name: str, interface: str, networks: Collection[tuple[int, int]]) -> str:
    """Return the script that replaces the table, for networks given as (VNI, UDP port)."""
    ports = sorted({port for _, port in networks})
    verdict = f"udp dport {{ {', '.join(map(str, ports))} }} accept" if ports else "drop"
    tunnel_rule = f"ip6 saddr {TUNNEL_PREFIX} ip6 daddr {TUNNEL_PREFIX} {verdict}"
    drop_rules = "\n    ".join(_drop_rule(port, networks) for port in ports)
    return f"""{delete_table_script(name)}
table inet {name} {{
  chain incoming {{
    type filter hook prerouting priority raw; policy accept;
    iifname "{interface}" notrack
    iifname "{interface}" {tunnel_rule}
    iifname "{interface}" drop
    {drop_rules}
  }}
  chain sent {{
    type filter hook output priority raw; policy accept;
    oifname "{interface}" notrack
  }}
  chain outgoing {{
    type filter hook postrouting priority raw; policy accept;
    oifname "{interface}" {tunnel_rule}
    oifname "{interface}" drop
    {drop_rules}
  }}
}}
"""


def _drop_rule(port: int, networks: Collection[tuple[int, int]]) -> str:
    vnis = sorted(vni for vni, vni_port in networks if vni_port == port)
    return f"udp dport {port} @th,96,24 {{ {', '.join(map(str, vnis))} }} drop"
