"""Adds a chain such as SHOAL-FORWARD to each built-in iptables chain that denies by default.

The jump to it is the last rule before that default, so the administrator's own rules, fail2ban and Docker's isolation take precedence.
Port rules are stateless, because tunnel packets bypass connection tracking.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from common.host.firewall.config import BRIDGE_GROUP, WIREGUARD_INTERFACE, FirewallConfig

BUILT_IN_CHAINS = ("INPUT", "FORWARD", "OUTPUT")
CHAIN_PREFIX = "SHOAL-"
# Matches that every new connection satisfies.
_NEUTRAL_MATCH = re.compile(r'-m comment --comment ("(\\.|[^"\\])*"|\S+) |-m \w+ --(ct)?state \S*NEW\S* ')
_UFW_DEFAULT = re.compile(r"-j ufw6?-(after|reject)-")
_LOG_RULE = re.compile(r"-j (NF)?LOG\b")


class FilterTable:
    """Holds the output of `iptables -S` or `ip6tables -S`."""

    def __init__(self, tool: str, listing: str) -> None:
        self.tool = tool
        self.chains: dict[str, list[str]] = {}
        self._policies: dict[str, str] = {}
        for verb, chain, rest in re.findall(r"^-([PNA]) (\S+) ?(.*)$", listing, re.MULTILINE):
            rules = self.chains.setdefault(chain, [])
            if verb == "A":
                rules.append(rest)
            elif verb == "P":
                self._policies[chain] = rest

    @property
    def has_active_ufw(self) -> bool:
        return bool(self.chains.get("ufw-before-input"))

    def find_default_denial(self, chain: str) -> int | None:
        """Return the number of rules that precede the chain's default denial and its logging, or None if it accepts by default."""
        rules = self.chains.get(chain, [])
        position = self._find_final_rule(chain)
        if position is None:
            if self._policies.get(chain) != "DROP":
                return None
            position = len(rules)
        position = next((index for index in range(position) if _UFW_DEFAULT.match(rules[index])), position)
        while position and _LOG_RULE.search(rules[position - 1]):
            position -= 1
        return position

    def denies_before_ufw(self, chain: str) -> bool:
        position = self._find_final_rule(chain)
        return position is not None and not any(rule.startswith("-j ufw") for rule in self.chains[chain][:position])

    def _find_final_rule(self, chain: str) -> int | None:
        for index, rule in enumerate(self.chains.get(chain, [])):
            unconditional = re.match(r"-[jg] (\S+)", _NEUTRAL_MATCH.sub("", rule))
            if not unconditional:
                continue
            target = unconditional[1]
            if target in ("ACCEPT", "RETURN"):
                return None
            if target in ("DROP", "REJECT") or self._find_final_rule(target) is not None:
                return index
        return None


def plan_iptables(config: FirewallConfig, table: FilterTable, *, has_ufw: bool) -> Iterator[str]:
    for chain in BUILT_IN_CHAINS:
        position = table.find_default_denial(chain)
        is_left_to_ufw = chain == "INPUT" and has_ufw and not table.denies_before_ufw(chain)
        rules = [*_list_rules(table.tool, chain, [] if is_left_to_ufw else config.open_ports)]
        if config.enabled and rules and position is not None:
            changes = [*_plan_own_chain(table, chain, rules), *_plan_jump(table, chain, position)]
        else:
            changes = [*_plan_removal(table, chain)]
        yield from (f"{table.tool} -w {change}" for change in changes)


def _list_rules(tool: str, chain: str, ports: list[str]) -> Iterator[str]:
    """Yield the rules exactly as `iptables -S` prints them."""
    if chain != "INPUT":
        yield f"-m devgroup --dst-group {BRIDGE_GROUP:#x} -j ACCEPT"  # Shoal's own table admits only published ports
    if chain == "FORWARD":
        yield f"-m devgroup --src-group {BRIDGE_GROUP:#x} -j ACCEPT"
        return
    if tool == "ip6tables":  # the tunnel uses IPv6 inside, even on hosts that otherwise drop all of it
        yield f"{'-i' if chain == 'INPUT' else '-o'} {WIREGUARD_INTERFACE} -j ACCEPT"
    for port in ports:
        number, protocol = port.split("/")
        yield f"-p {protocol} -m {protocol} --dport {number} -j ACCEPT"


def _plan_own_chain(table: FilterTable, chain: str, rules: list[str]) -> Iterator[str]:
    own = CHAIN_PREFIX + chain
    if own not in table.chains:
        yield f"-N {own}"
    existing = table.chains.get(own, [])
    yield from (f"-A {own} {rule}" for rule in rules if rule not in existing)
    yield from (f"-D {own} {rule}" for rule in existing if rule not in rules)


def _plan_jump(table: FilterTable, chain: str, position: int) -> Iterator[str]:
    """Move the jump without interrupting traffic. Rules are never deleted by number, because another process may renumber them."""
    jump = f"-j {CHAIN_PREFIX}{chain}"
    reached = table.chains[chain][:position]
    if reached[-1:] == [jump]:
        return
    if jump not in reached:
        yield from [f"-D {chain} {jump}"] * table.chains[chain].count(jump)
    yield f"-I {chain} {position + 1} {jump}"
    yield from [f"-D {chain} {jump}"] * reached.count(jump)  # each deletes the first match


def _plan_removal(table: FilterTable, chain: str) -> Iterator[str]:
    own = CHAIN_PREFIX + chain
    if own in table.chains:
        yield from [f"-D {chain} -j {own}"] * table.chains[chain].count(f"-j {own}")
        yield f"-F {own}"
        yield f"-X {own}"
