"""Defines the profiles of a laptop. The bridge routes for each network, and `eth0` remains for SSH."""

from __future__ import annotations

from typing import TYPE_CHECKING

from examples.lab.layout import BRIDGE
from examples.lab.profiles.dns import build_forwarder_command, set_nameserver

if TYPE_CHECKING:
    from examples.lab.host import Host

INTERNET = "192.0.2.80"  # an address of the bridge that a laptop reaches only through its VPN or Wi-Fi network
_VPN_PREFIX = "100.96.0"
_WIFI_INTERFACE = "wlan0"
_WIFI_RANGE = "192.168.0.0/16"


def connect_vpn(host: Host) -> None:
    """Route everything through a tunnel, with the two routes by which OpenVPN overrides the default one."""
    gateway = _add_network(host, "tun0", _VPN_PREFIX)
    for half in ("0.0.0.0/1", "128.0.0.0/1"):
        host.run("ip", "route", "add", half, "via", gateway)


def start_offline(host: Host) -> None:
    host.run("ip", "route", "flush", "exact", "0.0.0.0/0")
    host.lab.rack.run("ip", "address", "flush", "dev", BRIDGE, "to", _WIFI_RANGE)
    set_nameserver(host, "")


def join_wifi(host: Host, number: int) -> None:
    """Connect an offline host to 192.168.NUMBER.0/24. Use each number once in a lab."""
    router = _add_network(host, _WIFI_INTERFACE, f"192.168.{number}")
    host.run("ip", "route", "add", "default", "via", router)


def leave_wifi(host: Host) -> None:
    host.run("ip", "link", "delete", _WIFI_INTERFACE)
    start_offline(host)


def _add_network(host: Host, interface: str, prefix: str) -> str:
    """Connect the host to PREFIX.0/24, and return the address of its router, which is also its name server."""
    router = f"{prefix}.1"
    rack = host.lab.rack
    if f" {router}/" not in rack.run("ip", "address", "show", "dev", BRIDGE):
        rack.run("ip", "address", "add", f"{router}/24", "dev", BRIDGE)
        rack.run(*build_forwarder_command(router))
    rack.run("ip", "address", "replace", f"{INTERNET}/32", "dev", "lo")

    host.run("sysctl", "--write", "net.ipv4.conf.all.arp_ignore=1")  # all networks share one link
    host.run("ip", "link", "add", interface, "link", "eth0", "up", "type", "macvlan")
    host.run("ip", "address", "add", f"{prefix}.{host.address.last}/24", "dev", interface)
    set_nameserver(host, router)
    return router
