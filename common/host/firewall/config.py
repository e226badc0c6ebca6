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

    @property
    def open_ports(self) -> list[str]:
        if not self.enabled or self.outbound_only:
            return []
        return list(dict.fromkeys([*self.ports, *self.service_ports]))

    @property
    def inbound_ports(self) -> list[str]:
        return [port for port in self.open_ports if port not in (self.restricted_ports or ())]


def load_config() -> FirewallConfig | None:
    """Return the configuration, or None if the administrator has not decided yet. Raises FirewallError."""
    try:
        stored = dict(json.loads(CONFIG_FILE.read_text()))
        stored.setdefault("restricted_ports", None)
        stored.setdefault("outbound_only", False)
        config = FirewallConfig(**{each.name: stored[each.name] for each in fields(FirewallConfig)})
        for port in config.open_ports:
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
