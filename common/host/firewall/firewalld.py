"""Opens ports in firewalld's zones, and puts Shoal's bridges in the zone `trusted`.

Each change is made to both the runtime and the permanent configuration. A zone of Shoal's own would need a reload, which discards
runtime rules, possibly including the one for SSH. An entry is the options that add one item: `--zone=public --add-port=80/tcp`.
"""

from __future__ import annotations

import re
import shlex
import shutil
import socket
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import NamedTuple

from common.host.firewall.allow_lists import AllowRule, parse_port
from common.host.firewall.commands import query_if_available, run_command
from common.host.firewall.config import FirewallConfig

_PERMANENT = "--permanent "
_DEFAULT_BRIDGE = "shoal0"
_GENERATED_BRIDGE = re.compile(r"br-[0-9a-z]{12}")
_LITERAL_NAME = re.compile(r"[\w.-]+")


class FirewalldState(NamedTuple):
    default_zone: str
    scopes: dict[str, dict[str, dict[str, list[str]]]]  # the settings of each zone, at runtime ("") and permanently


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


def read_firewalld() -> FirewalldState | None:
    """Return the zones, or None if firewalld is not running."""
    default_zone = query_if_available("firewall-cmd --get-default-zone").strip()
    if not default_zone:
        return None
    scopes = {scope: _parse_zones(run_command(f"firewall-cmd {scope}--list-all-zones")) for scope in ("", _PERMANENT)}
    return FirewalldState(default_zone, scopes)


def list_firewalld_allow_rules(config: FirewallConfig, state: FirewalldState | None) -> Iterator[AllowRule]:
    """Yield what the zones in use allow. Only the default zone, and Shoal's own entries, are meant for everyone."""
    if state is None:
        return
    for name, zone in state.scopes[""].items():
        is_default = name == state.default_zone
        if not (is_default or zone["interfaces"] or zone["sources"]):
            continue
        for port in (*_list_numeric_ports(zone), *_list_service_ports(zone["services"])):
            is_own = f"--zone={name} --add-port={port}" in config.firewalld_entries
            yield AllowRule(parse_port(port), is_limited=not (is_default or is_own))
        for rule in zone["rich rules"]:
            yield from _parse_rich_rule(rule)


def _parse_rich_rule(rule: str) -> Iterator[AllowRule]:
    words = rule.split()
    if "accept" not in words:
        return
    ports = ["/".join(match) for match in re.findall(r' port port="([\d-]+)" protocol="(\w+)"', rule)]
    ports += _list_service_ports(re.findall(r' service name="([^"]+)"', rule))
    for port in ports:
        yield AllowRule(parse_port(port), is_limited="source" in words or "destination" in words)


def _list_service_ports(services: Iterable[str]) -> list[str]:
    return [port for service in services for port in _read_service_ports(service)]


@lru_cache(maxsize=256)  # each query takes half a second
def _read_service_ports(service: str) -> list[str]:
    listing = run_command(f"firewall-cmd --info-service={shlex.quote(service)}")
    return _list_numeric_ports(_parse_zones(listing)[service])


def _list_numeric_ports(settings: dict[str, list[str]]) -> list[str]:
    return [port for port in settings["ports"] if port[0].isdigit()]


def plan_firewalld(config: FirewallConfig, state: FirewalldState | None) -> FirewalldPlan:
    if state is None:
        return _plan_while_stopped(config)

    existing, desired = _list_entries(config, state)
    desired = [entry for entry in desired if entry in existing or not config.withholds(_name_rule(entry))]
    missing = [entry for entry in desired if entry not in existing]
    obsolete = [_undo(entry) for entry in config.firewalld_entries if entry in existing and entry not in desired]
    owned = [entry for entry in desired if entry in missing or entry in config.firewalld_entries]
    return FirewalldPlan(_merge_commands("firewall-cmd", [*missing, *obsolete]), owned)


def list_missing_firewalld_rules(config: FirewallConfig, state: FirewalldState | None) -> list[str]:
    """Name the rules for ports that the zones lack."""
    if state is None:
        return []
    existing, desired = _list_entries(config, state)
    return [_name_rule(entry) for entry in desired if "--add-port" in entry and entry not in existing]


def _name_rule(entry: str) -> str:
    return f"Shoal's rule `firewall-cmd {entry}`"


def _list_entries(config: FirewallConfig, state: FirewalldState) -> tuple[set[str], list[str]]:
    """Return the existing and the desired entries of both scopes."""
    default_zone, scopes = state
    existing = {scope + entry for scope, zones in scopes.items() for entry in _list_existing_entries(zones)}
    desired = [scope + entry for scope in scopes for entry in _list_desired_entries(config, scopes[""], default_zone)]
    return existing, desired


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
        if line.lstrip().startswith("rule "):
            settings["rich rules"].append(line)
        elif line[0].isspace():
            key, _, values = line.strip().partition(":")
            settings[key] = values.split()
        else:
            settings = zones[line.split()[0]] = {
                "target": [],
                "interfaces": [],
                "sources": [],
                "ports": [],
                "services": [],
                "rich rules": [],
            }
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
            yield from (f"--zone={name} --add-port={port}" for port in config.inbound_ports)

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
