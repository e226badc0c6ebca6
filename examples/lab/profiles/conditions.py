"""Defines the host profiles. Each is a function that changes a host after every boot, before shoald starts."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from examples.lab.layout import BRIDGE, OUTSIDE, OUTSIDE6
from examples.lab.nat import nat_setup_script
from examples.lab.profiles.dns import build_forwarder_command, set_nameserver
from examples.lab.profiles.laptop import connect_vpn, start_offline
from examples.lab.profiles.sid import ensure_sid_programs

if TYPE_CHECKING:
    from examples.lab.host import Host

PRIVATE_INTERFACE = "eth1"
SMALL_MTU = 1400
_PRIVATE_INTERFACE_DELAY = 10  # seconds
_PROVIDER_SYSCTLS = "etc/sysctl.d/zz-provider.conf"  # sorts last, so no other file overrides it


def _add_hairpin_nat(host: Host) -> None:
    host.run("sh", stdin=nat_setup_script(host.address, "hairpin"))


def _add_late_private_interface(host: Host) -> None:
    """Add a private network with a small MTU. On a host that has run shoald before, it appears after shoald has started."""
    script = f"""
        ip link add {PRIVATE_INTERFACE} link eth0 address 06{host.address.mac[2:]} mtu {SMALL_MTU} up type macvlan
        ip address add 10.78.0.{host.address.last}/24 dev {PRIVATE_INTERFACE}
    """
    host.run("sysctl", "--write", "net.ipv4.conf.all.arp_ignore=1")  # both networks share one link
    if any((host.disk / "shoal").iterdir()):
        wait = f"until [ -S /run/shoal/shoal.sock ]; do sleep 0.5; done; sleep {_PRIVATE_INTERFACE_DELAY}"
        script = f"({wait}{script}) </dev/null >/run/private-interface.log 2>&1 &"
    host.run("sh", "-ec", script)


def _reduce_mtu(host: Host) -> None:
    """Make the link drop large packets silently, as a veth does unless segmentation offload has combined them."""
    host.run("ip", "link", "set", "eth0", "mtu", str(SMALL_MTU))
    for link in (BRIDGE, host.name):
        host.lab.rack.run("ip", "link", "set", "dev", link, "gso_max_segs", "1")


def _remove_ipv4(host: Host) -> None:
    host.run("ip", "-4", "address", "flush", "dev", "eth0")
    set_nameserver(host, OUTSIDE6)


def _start_loopback_resolver(host: Host) -> None:
    host.run(*build_forwarder_command("127.0.0.1"))
    set_nameserver(host, "127.0.0.1")


def _disable_forwarding_on_reload(host: Host) -> None:
    file = host.root / _PROVIDER_SYSCTLS
    file.parent.mkdir(exist_ok=True)
    file.write_text("net.ipv4.ip_forward=0\nnet.ipv6.conf.all.forwarding=0\n")
    reload_provider_sysctls(host)


def reload_provider_sysctls(host: Host) -> str:
    """Apply the file of `forwarding-off-on-reload`, and return the output.

    `sysctl --system` would also change settings of this machine's kernel, even with `--pattern`.
    """
    return host.run("sysctl", f"--load=/{_PROVIDER_SYSCTLS}")


def _mount_sid_programs(host: Host) -> None:
    host.run("mount", "--bind", "--read-only", str(ensure_sid_programs()), "/usr")


PROFILES: dict[str, Callable[[Host], None]] = {
    "hairpin-nat": _add_hairpin_nat,
    "late-private-interface": _add_late_private_interface,
    "small-mtu": _reduce_mtu,
    "ipv6-only": _remove_ipv4,
    "loopback-resolver": _start_loopback_resolver,
    "forwarding-off-on-reload": _disable_forwarding_on_reload,
    "sid-programs": _mount_sid_programs,
    "full-tunnel-vpn": connect_vpn,
    "changing-wifi": start_offline,
}


def configure_host(host: Host, profile: str) -> None:
    set_nameserver(host, OUTSIDE)
    PROFILES[profile](host)
