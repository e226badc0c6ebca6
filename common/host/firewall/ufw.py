"""Opens ports with ufw, so that `ufw status` shows them, and translates the administrator's ufw rules for published ports.

ufw's ordinary rules filter the INPUT chain. A connection to a published port is forwarded instead, with the container's address and
port as its destination. The translated rules therefore match the connection's original destination. iptables.py installs them, and
also allows forwarding, because ufw cannot match an interface group.
"""

from __future__ import annotations

import fcntl
import os
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import product
from typing import NamedTuple

from common.host.firewall.allow_lists import PortRange, parse_port
from common.host.firewall.commands import FirewallError, query_if_available
from common.host.firewall.config import OWNER_COMMENT, FirewallConfig
from common.host.firewall.iptables_listing import FilterTable, IptablesRule, parse_rule

UFW_RULE_CHAINS = ("ufw-user-input", "ufw6-user-input")
_PORT_RULE = re.compile(r"^ufw \w+ (?:log\S* )?(\d+(?:/\w+)?)(?: comment '(.*)')?$", re.MULTILINE)
_DENY_TARGETS = ("DROP", "REJECT")
_ALLOW_TARGETS = ("ACCEPT", "ufw-user-limit-accept", "ufw6-user-limit-accept")
_RATE_LIMIT_TARGETS = ("ufw-user-limit", "ufw6-user-limit")  # `ufw limit` adds such a rule before its allow rule
SETTINGS_FILE = "/etc/ufw/ufw.conf"
_ENABLED_SETTING = re.compile(r"^ENABLED=\W?yes", re.MULTILINE | re.IGNORECASE)
_LOCK_FILE = "/run/ufw.lock"  # every ufw command holds it
_LOCK_TIMEOUT = 60  # seconds
_LOCK_POLL_INTERVAL = 0.1  # seconds


class _Change(NamedTuple):
    commands: list[str]
    rule: str = ""  # names the rule that the commands put into effect


@contextmanager
def holding_ufw_lock() -> Iterator[None]:
    """Exclude ufw commands. In the middle of a reload, the administrator's rules would seem to be deleted."""
    if not os.access(_LOCK_FILE, os.R_OK):
        yield
        return
    deadline = time.monotonic() + _LOCK_TIMEOUT
    with open(_LOCK_FILE, "rb") as lock:
        while not _try_lock(lock.fileno()):
            if time.monotonic() > deadline:
                raise FirewallError("a ufw command is still running: finish or cancel it")
            time.sleep(_LOCK_POLL_INTERVAL)
        yield


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.lockf(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def has_unloaded_ufw_rules(tables: Sequence[FilterTable]) -> bool:
    """Return whether ufw is enabled, but its rules are not in the kernel, as during a boot or after a flush."""
    if any(table.has_loaded_ufw_rules for table in tables):
        return False
    try:
        with open(SETTINGS_FILE, errors="replace") as settings:
            return _ENABLED_SETTING.search(settings.read()) is not None
    except FileNotFoundError:
        return False


def plan_ufw(config: FirewallConfig, tables: Sequence[FilterTable]) -> Iterator[str]:
    if config.enabled and not any(table.has_active_ufw for table in tables):
        return
    for change in _plan_changes(config, tables):
        if not config.withholds(change.rule):
            yield from change.commands


def list_missing_ufw_rules(config: FirewallConfig, tables: Sequence[FilterTable]) -> list[str]:
    """Name the rules for Shoal's own ports that are not in effect."""
    if not any(table.has_active_ufw for table in tables):
        return []
    return [change.rule for change in _plan_changes(config, tables) if change.rule]


def _plan_changes(config: FirewallConfig, tables: Sequence[FilterTable]) -> Iterator[_Change]:
    comments = dict(_PORT_RULE.findall(query_if_available("ufw show added")))
    rule_lists = [_list_ufw_rules(table) for table in tables]
    for port in config.inbound_ports:
        # ufw would replace the administrator's rule for the port, even if that rule denies it.
        if port not in comments and port.partition("/")[0] not in comments:
            yield _Change([f"ufw allow {port} comment {OWNER_COMMENT}"], f"Shoal's rule `ufw allow {port}`")

    for port, comment in comments.items():
        if comment != OWNER_COMMENT:
            continue
        if port not in config.inbound_ports:
            yield _Change([f"ufw delete allow {port}"])
        elif any(_precedes_denial(parse_port(port), rules) for rules in rule_lists):
            commands = [f"ufw delete allow {port}", f"ufw allow {port} comment {OWNER_COMMENT}"]
            yield _Change(commands, f"ufw's denial after Shoal's rule for port {port}")


def _list_ufw_rules(table: FilterTable, denials: Sequence[str] = _DENY_TARGETS) -> list[IptablesRule]:
    rules = [parse_rule(text) for chain in UFW_RULE_CHAINS for text in table.chains.get(chain, [])]
    return [rule for rule in rules if rule.target in (*_ALLOW_TARGETS, *denials)]


def _precedes_denial(port: PortRange, rules: Sequence[IptablesRule]) -> bool:
    """Return whether Shoal's rule for the port hides a later one that denies this port, or all ports to an address.

    ufw appends new rules and uses the first match. A final rule that denies everything is a default, and stays last.
    """
    has_later_denial = False
    for rule in reversed(rules):
        ports = rule.list_ports()
        if rule.target in _ALLOW_TARGETS:
            if ports == [port] and not rule.is_limited:
                return has_later_denial
        elif ports:
            has_later_denial |= any(denied.is_specific and denied.overlaps(port) for denied in ports)
        else:
            has_later_denial |= "s" in rule.options
    return False


def translate_ufw_rules(config: FirewallConfig, table: FilterTable, tables: Sequence[FilterTable]) -> list[str]:
    """Return the rules that filter published ports in `table`, exactly as `iptables -S` prints them.

    ufw's default denial applies only to ports with an allow list. A list of IPv4 addresses also closes the port for IPv6.
    With `outbound_only`, published ports are closed by default, so the administrator's allow rules have to accept connections.
    """
    if not config.enabled:
        return []
    rules = _list_ufw_rules(table, (*_DENY_TARGETS, *_RATE_LIMIT_TARGETS))
    if config.restricted_ports is not None and table.find_default_denial("INPUT") is not None:
        rules += _list_default_denials(tables)

    denials = [rule for rule in rules if rule.target not in _ALLOW_TARGETS]
    translated: list[str] = []
    for rule in rules:
        if rule.target in _DENY_TARGETS:
            translated += _translate_rule(denials.pop(0), rule.target)
        elif rule.target in _RATE_LIMIT_TARGETS:
            translated += _translate_rate_limit(denials.pop(0), table.tool)
        elif config.outbound_only:
            translated += _translate_rule(rule, "ACCEPT")
        elif any(_have_common_ports(rule, later) for later in denials):
            translated += _translate_rule(rule, "RETURN")
    return list(dict.fromkeys(translated))


def _list_default_denials(tables: Sequence[FilterTable]) -> Iterator[IptablesRule]:
    allow_rules = [rule for table in tables for rule in _list_ufw_rules(table) if rule.target in _ALLOW_TARGETS]
    limited_ports = {ports for rule in allow_rules if rule.is_limited for ports in rule.list_ports()}
    for ports in sorted(limited_ports):
        if ports.is_specific:
            yield IptablesRule({"p": ports.protocol, "dport": _format_ports(ports), "j": "DROP"})


def _have_common_ports(first: IptablesRule, second: IptablesRule) -> bool:
    pairs = [*product(first.list_ports(), second.list_ports())]
    return not pairs or any(one.overlaps(other) for one, other in pairs)  # a rule without ports covers all


def _translate_rule(rule: IptablesRule, target: str) -> Iterator[str]:
    if "reject-with" in rule.options:
        target += f" --reject-with {rule.options['reject-with']}"
    return (f"{matches}-j {target}" for matches in _translate_matches(rule))


def _translate_rate_limit(rule: IptablesRule, tool: str) -> Iterator[str]:
    """Count new connections in ufw's own list of sources. A jump to ufw's chain would keep ufw from deleting that chain."""
    options = rule.options
    sources = f"--name {options['name']} --mask {options['mask']} --rsource"
    rate = f"--seconds {options['seconds']} --hitcount {options['hitcount']}"
    response = "icmp6-port-unreachable" if tool == "ip6tables" else "icmp-port-unreachable"
    for matches in _translate_matches(rule, state="--ctstate NEW "):
        yield f"{matches}-m recent --set {sources}"
        yield f"{matches}-m recent --update {rate} {sources} -j REJECT --reject-with {response}"


def _translate_matches(rule: IptablesRule, state: str = "") -> Iterator[str]:
    """Yield the rule's conditions for each of its port ranges. Each is empty or ends with a space."""
    options = rule.options
    matches = "".join(f"-{name} {options[name]} " for name in ("s", "i", "p") if name in options)
    address = f"--ctorigdst {_format_network(options['d'])} " if "d" in options else ""
    source_ports = [f"--ctorigsrcport {_format_ports(ports)} " for ports in rule.list_ports("sport")]
    published_ports = [f"--ctorigdstport {_format_ports(ports)} " for ports in rule.list_ports()]
    for source_port, published_port in product(source_ports or [""], published_ports or [""]):
        if connection := state + address + source_port + published_port:
            yield f"{matches}-m conntrack {connection}"
        else:
            yield matches


def _format_network(network: str) -> str:
    address, _, prefix_length = network.partition("/")
    address_length = "128" if ":" in address else "32"
    return address if prefix_length == address_length else network


def _format_ports(ports: PortRange) -> str:
    return str(ports.first) if ports.first == ports.last else f"{ports.first}:{ports.last}"
