"""Generates the script that puts a host behind a NAT router.

The router is a network namespace inside the host. It takes over the host's link to the lab's bridge and the host's address, so network
faults still apply. The host gets a new eth0 with a private address and no IPv6.
"""

from __future__ import annotations

from typing import Literal

from examples.lab.layout import OUTSIDE, PRIVATE_GATEWAY, HostAddress

# `one-to-one` forwards every port to the host, like a cloud provider. `home` allows only outgoing connections, from random ports.
NatKind = Literal["one-to-one", "home"]
ROUTER_NETNS = "/run/nat-router"


def nat_setup_script(host: HostAddress, kind: NatKind) -> str:
    """Return the shell script to run in the host."""
    inbound = f'iifname "wan" dnat to {host.private_ip}' if kind == "one-to-one" else ""
    return f"""\
set -e
router() {{ nsenter --net={ROUTER_NETNS} "$@"; }}
touch {ROUTER_NETNS}
unshare --net={ROUTER_NETNS} true
ip link set eth0 down
ip link set eth0 name wan netns {ROUTER_NETNS}
ip -batch - <<END
link add eth0 type veth peer name lan netns {ROUTER_NETNS}
addr add {host.private_ip}/24 dev eth0
link set eth0 up
route add default via {PRIVATE_GATEWAY}
END
router ip -batch - <<END
addr add {host.ip}/24 dev wan
addr add {PRIVATE_GATEWAY}/24 dev lan
link set wan up
link set lan up
route add default via {OUTSIDE}
END
router sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
router nft -f - <<END
table ip nat {{
  chain prerouting {{
    type nat hook prerouting priority dstnat
    {inbound}
  }}
  chain postrouting {{
    type nat hook postrouting priority srcnat
    oifname "wan" masquerade {"fully-random" if kind == "home" else ""}
  }}
  chain input {{
    type filter hook input priority filter; policy drop
  }}
}}
END
"""
