"""Stores what Shoal allows in the host's firewall."""

from __future__ import annotations

import json
import os
import re
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path

from common.host.firewall.commands import FirewallError

CONFIG_FILE = Path("/etc/shoal/firewall.json")
# The interface group of Shoal's bridges. Unlike a name pattern, it includes custom names and excludes Docker's bridges.
BRIDGE_GROUP = 0x5348
WIREGUARD_INTERFACE = "wg-shoal"
OWNER_COMMENT = "shoal"
SETUP_COMMAND = "shoald setup --firewall --yes"
_PORT = re.compile(r"[1-9][0-9]{0,4}/(tcp|udp)")
_DEFAULTS_OF_LATER_FIELDS = {  # that the files of earlier releases lack
    "restricted_ports": None,
    "outbound_only": False,
    "wireguard_interface": WIREGUARD_INTERFACE,
    "health_port": "",
    "opens_health_port": False,
    "is_maintained": False,
    "has_seen_rate_limits": False,
    "withheld": None,
}


@dataclass
class WithheldChanges:
    """Holds the changes that would have opened or closed a port during an upgrade (withheld.py). ufw's rules are keyed by tool."""

    ports: list[str] = field(default_factory=list)
    has_all_ports: bool = False  # False until the managers have reported the ports in use
    rules: list[str] = field(default_factory=list)  # as each backend names them
    seen_ufw_rules: dict[str, list[str]] = field(default_factory=dict)
    enforced_ufw_rules: dict[str, list[str]] = field(default_factory=dict)

    @property
    def is_empty(self) -> bool:
        has_differences = self.ports or self.rules or self.seen_ufw_rules != self.enforced_ufw_rules
        return self.has_all_ports and not has_differences


@dataclass
class FirewallConfig:
    """Describes the desired rules. Ports have the form `80/tcp`. If it is not `enabled`, no rules are desired."""

    enabled: bool = False
    ports: list[str] = field(default_factory=list)
    service_ports: list[str] = field(default_factory=list)  # on which shoald currently listens for services
    bridges: list[str] = field(default_factory=list)  # that firewalld needs by name
    firewalld_entries: list[str] = field(default_factory=list)  # added by Shoal; firewalld has no comments to mark them
    # Ports that had an allow list. They are remembered, because a script that refreshes the list may empty it first.
    # None if 0.2.0 set the host up: it ignored allow lists, so honoring them during an upgrade could cut off users or nodes.
    restricted_ports: list[str] | None = None
    outbound_only: bool = False  # on a development node: containers can connect out, but no port is opened
    wireguard_interface: str = WIREGUARD_INTERFACE
    health_port: str = ""  # on which the proxy currently listens
    opens_health_port: bool = (
        False  # set by a command of 0.8.0 or later; earlier releases left that port to the administrator
    )
    is_maintained: bool = False  # False until the setup or a daemon of 0.8.0 or later has run
    has_seen_rate_limits: bool = False  # False until the setup or a daemon of 0.9.0 or later has run
    withheld: WithheldChanges | None = None

    @property
    def withheld_ports(self) -> list[str]:
        """The ports that stay closed until the administrator consents."""
        ports = [*self.withheld.ports] if self.withheld else []
        if self.health_port and not self.opens_health_port:
            ports.append(self.health_port)
        return ports

    @property
    def withholds_changes(self) -> bool:
        return bool(self.withheld or self.withheld_ports)

    def withholds(self, rule: str) -> bool:
        return self.withheld is not None and rule in self.withheld.rules

    @property
    def open_ports(self) -> list[str]:
        if not self.enabled or self.outbound_only:
            return []
        ports = dict.fromkeys([*self.ports, *self.service_ports, self.health_port])
        return [port for port in ports if port and port not in self.withheld_ports]

    @property
    def inbound_ports(self) -> list[str]:
        return [port for port in self.open_ports if port not in (self.restricted_ports or ())]


def load_config() -> FirewallConfig | None:
    """Return the configuration, or None if the administrator has not decided yet. Raises FirewallError."""
    try:
        stored = {**_DEFAULTS_OF_LATER_FIELDS, **json.loads(CONFIG_FILE.read_text())}
        if stored["withheld"] is not None:
            stored["withheld"] = WithheldChanges(**stored["withheld"])
        config = FirewallConfig(**{each.name: stored[each.name] for each in fields(FirewallConfig)})
        for port in (*config.open_ports, *config.withheld_ports):
            if not _PORT.fullmatch(port):
                raise ValueError(f"invalid port {port!r}")
    except FileNotFoundError:
        return None
    except (KeyError, TypeError, ValueError) as error:
        raise FirewallError(
            f"{CONFIG_FILE} is invalid ({error}): correct or rename it, then run `{SETUP_COMMAND}`"
        ) from None
    return config


def save_config(config: FirewallConfig) -> None:
    partial = CONFIG_FILE.with_suffix(".new")
    with open(partial, "w") as file:
        json.dump(asdict(config), file, indent=2)
        file.flush()
        os.fsync(file.fileno())
    partial.chmod(0o644)
    partial.replace(CONFIG_FILE)
