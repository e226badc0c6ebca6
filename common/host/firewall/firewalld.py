"""Opens ports in firewalld's zones, and puts Shoal's bridges in the zone `trusted`.

Each change is made to both the runtime and the permanent configuration. A zone of Shoal's own would need a reload, which discards
runtime rules, possibly including the one for SSH. An entry is the options that add one item: `--zone=public --add-port=80/tcp`.
"""

from __future__ import annotations

import re
import shutil
import socket
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from common.host.firewall.commands import query_if_available, run_command
from common.host.firewall.config import FirewallConfig

_PERMANENT = "--permanent "
_DEFAULT_BRIDGE = "shoal0"
_GENERATED_BRIDGE = re.compile(r"br-[0-9a-z]{12}")
_LITERAL_NAME = re.compile(r"[\w.-]+")


class FirewalldPlan(NamedTuple):
    commands: list[str]
    entries: list[str]  # those that Shoal owns afterward


def select_bridge_patterns(bridges: Iterable[str] = ()) -> list[str]:
    """Return names that cover these bridges. A wildcard also covers future ones, unless it would trust a bridge such as br-lan."""
    own = {_DEFAULT_BRIDGE, *filter(_LITERAL_NAME.fullmatch, bridges)}
    others = [name for _, name in socket.if_nameindex() if name.startswith("br-") and name not in own]
    if all(map(_GENERATED_BRIDGE.fullmatch, others)):
        return ["br-+", *sorted(name for name in own if not name.startswith("br-"))]
    return sorted(own)


def plan_firewalld(config: FirewallConfig) -> FirewalldPlan:
    default_zone = query_if_available("firewall-cmd --get-default-zone").strip()
    if not default_zone:
        return _plan_while_stopped(config)

    scopes = {scope: _parse_zones(run_command(f"firewall-cmd {scope}--list-all-zones")) for scope in ("", _PERMANENT)}
    existing = {scope + entry for scope, zones in scopes.items() for entry in _list_existing_entries(zones)}
    desired = [scope + entry for scope in scopes for entry in _list_desired_entries(config, scopes[""], default_zone)]
    missing = [entry for entry in desired if entry not in existing]
    obsolete = [_undo(entry) for entry in config.firewalld_entries if entry in existing and entry not in desired]
    owned = [entry for entry in desired if entry in missing or entry in config.firewalld_entries]
    return FirewalldPlan(_merge_commands("firewall-cmd", [*missing, *obsolete]), owned)


def _plan_while_stopped(config: FirewallConfig) -> FirewalldPlan:
    if config.enabled or not shutil.which("firewall-offline-cmd"):
        return FirewalldPlan([], config.firewalld_entries)
    stored = [entry.replace(_PERMANENT, "") for entry in config.firewalld_entries if entry.startswith(_PERMANENT)]
    existing = {*_list_existing_entries(_parse_zones(query_if_available("firewall-offline-cmd --list-all-zones")))}
    obsolete = [_undo(entry) for entry in stored if entry in existing]
    return FirewalldPlan(_merge_commands("firewall-offline-cmd", obsolete), [])


def _parse_zones(listing: str) -> dict[str, dict[str, list[str]]]:
    zones: dict[str, dict[str, list[str]]] = {}
    settings: dict[str, list[str]] = {}
    for line in filter(str.strip, listing.splitlines()):
        if line[0].isspace():
            key, _, values = line.strip().partition(":")
            settings[key] = values.split()
        else:
            settings = zones[line.split()[0]] = {"target": [], "interfaces": [], "sources": [], "ports": []}
    return zones


def _list_existing_entries(zones: dict[str, dict[str, list[str]]]) -> Iterator[str]:
    for name, zone in zones.items():
        yield from (f"--zone={name} --add-port={port}" for port in zone["ports"])
        yield from (f"--zone={name} --add-interface={interface}" for interface in zone["interfaces"])


def _list_desired_entries(
    config: FirewallConfig, zones: dict[str, dict[str, list[str]]], default_zone: str
) -> Iterator[str]:
    if not config.enabled:
        return
    for name, zone in zones.items():
        has_allowed_sources = zone["sources"] and zone["target"] == ["default"]  # otherwise they are a block list
        if (name == default_zone or zone["interfaces"] or has_allowed_sources) and zone["target"] != ["ACCEPT"]:
            yield from (f"--zone={name} --add-port={port}" for port in config.open_ports)

    assigned = {interface for name, zone in zones.items() if name != "trusted" for interface in zone["interfaces"]}
    for pattern in config.bridges or select_bridge_patterns():
        if pattern not in assigned:
            yield f"--zone=trusted --add-interface={pattern}"


def _undo(entry: str) -> str:
    return entry.replace(" --add-", " --remove-")


def _merge_commands(tool: str, entries: Iterable[str]) -> list[str]:
    """Return one command for each group of entries that differ only in their value."""
    commands: dict[str, str] = {}
    for entry in entries:
        group = entry.rpartition("=")[0]
        if group in commands:
            commands[group] += f" {entry.split()[-1]}"
        else:
            commands[group] = f"{tool} {entry}"
    return [*commands.values()]
