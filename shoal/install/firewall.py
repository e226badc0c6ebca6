"""Plans the setup's changes to the host's firewall."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from common.host.firewall import config, sync
from common.host.firewall.allow_lists import describe_restricted_ports
from common.settings import DaemonSettings
from shoal.install import steps
from shoal.install.steps import SetupStep

_MANAGER_PORT = 2377
_VXLAN_PORT = 4789


def plan_initial_rules(*, opt_out: bool, outbound_only: bool) -> Iterator[SetupStep]:
    """Yield the firewall step of a first installation. An upgrade never opens ports.

    Neither does a host without systemd, which may be a chroot that shares another system's network.
    """
    if steps.UNIT_FILE.exists() or not steps.SYSTEMD_RUN_DIR.is_dir() or os.path.exists(config.CONFIG_FILE):
        return
    if opt_out:
        yield SetupStep(f"write {config.CONFIG_FILE}, to leave the firewall unchanged", sync.opt_out)
    else:
        yield from plan_rules(outbound_only=outbound_only)


def plan_rules(*, outbound_only: bool) -> Iterator[SetupStep]:
    """Yield the step that adds the rules. shoald adds the ports that differ from the defaults."""
    settings = DaemonSettings()
    tcp_ports = (settings.web_http_port, settings.web_https_port, _MANAGER_PORT, settings.peers_port)
    ports = [*(f"{port}/tcp" for port in tcp_ports), f"{settings.wireguard_port}/udp"]
    if not _is_udp_port_in_use(_VXLAN_PORT):  # opening it could expose the overlay networks of Docker Swarm
        ports.append(f"{_VXLAN_PORT}/udp")
    is_enabled, commands, restricted = sync.plan_enable(ports, outbound_only=outbound_only)
    if commands or not is_enabled or _lacks_consent(config.load_config()):
        opened = ", ".join(port for port in ports if port not in restricted) or "no ports"
        if outbound_only:
            summary = "let containers connect out through any current or future firewall, without opening a port"
        else:
            summary = f"allow container traffic, VXLAN between nodes, and {opened} in any current or future firewall"
        notes = [describe_restricted_ports(restricted)] if restricted else []
        enable = partial(sync.enable, ports, outbound_only=outbound_only)
        yield SetupStep(_describe(summary, [*commands, *notes]), enable)


def _lacks_consent(stored: config.FirewallConfig | None) -> bool:
    """Return whether an earlier release has set the host up, in a way that limits what the daemon maintains."""
    if stored is None:
        return False
    return stored.restricted_ports is None or not stored.is_maintained or stored.withholds_changes


def plan_removal() -> Iterator[SetupStep]:
    if config.CONFIG_FILE.exists():
        yield SetupStep(_describe(f"remove {config.CONFIG_FILE} and its rules", sync.plan_remove()), sync.remove)


def _is_udp_port_in_use(port: int) -> bool:
    return any(f":{port:04X} " in table.read_text() for table in Path("/proc/net").glob("udp*"))


def _describe(summary: str, commands: Sequence[str]) -> str:
    if os.geteuid() != 0:
        return f"{summary} (only root can list the rules)"
    return "\n    ".join([summary, *commands])
