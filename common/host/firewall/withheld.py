"""Keeps an upgrade from opening or closing a port.

Before 0.8.0, a daemon with another root never updated the firewall, which may therefore differ from the desired rules. The first daemon
that maintains such a firewall records the differences, and withholds them until the administrator runs the setup again:

1. A port that was in use, but that Shoal had not opened, stays closed for as long as it is in use, or until a command requests it again.
2. A rule of the setup that was missing is not restored. Only the containers' outbound connections always are.
3. ufw's rules apply to published ports as they did. Later changes of those rules take effect.

Before 0.9.0, `ufw limit` counted as `allow`, so rule 3 also applies to the rate limits that any host has at that upgrade.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from common.host.firewall.allow_lists import PortRange, parse_port_ranges
from common.host.firewall.config import FirewallConfig, WithheldChanges
from common.host.firewall.iptables_listing import parse_rule

_UFW_ACTIONS = {"DROP": "deny", "REJECT": "reject"}
_UFW_CONDITIONS = (("i", "on"), ("s", "from"), ("ctorigdst", "to"), ("ctorigdstport", "port"), ("p", "proto"))


class WithheldRule(NamedTuple):
    """Describes a rule that is not in effect. `limited_ports` are those of a rate limit."""

    text: str
    limited_ports: tuple[PortRange, ...] = ()

    def is_relevant(self, published: Sequence[PortRange]) -> bool:
        """Most rate limits are for sshd, which ufw protects as ever. They matter only while their port is published."""
        if not self.limited_ports:
            return True
        return any(limited.overlaps(port) for limited in self.limited_ports for port in published)


def update_withheld_ports(
    withheld: WithheldChanges, known: Sequence[str], current: Sequence[str], in_use: Sequence[str] | None
) -> WithheldChanges:
    """Apply rule 1. The configuration listed the ports `known` and now lists `current`. `in_use` is None until managers respond."""
    ports = set(withheld.ports)
    if not withheld.has_all_ports:
        ports |= {*current, *(in_use or ())}.difference(known)
    if in_use is None:
        return replace(withheld, ports=sorted(ports))
    return replace(withheld, ports=sorted(ports.intersection(in_use)), has_all_ports=True)


def follow_ufw_changes(enforced: Sequence[str], seen: Sequence[str], desired: Sequence[str]) -> list[str]:
    """Apply rule 3: return the `enforced` rules with only the changes that lead from `seen` to `desired`."""
    rules = [rule for rule in enforced if rule in desired or rule not in seen]
    for index, rule in enumerate(desired):
        if rule not in seen and rule not in rules:
            successors = (rules.index(later) for later in desired[index + 1 :] if later in rules)
            rules.insert(next(successors, len(rules)), rule)
    return rules


def withhold_rate_limits(withheld: WithheldChanges | None, desired: Mapping[str, list[str]]) -> WithheldChanges | None:
    """Record the rate limits among each tool's `desired` rules as seen, so that rule 3 does not enforce them."""
    if not any(_is_rate_limit(rule) for rules in desired.values() for rule in rules):
        return withheld

    others = {tool: [rule for rule in rules if not _is_rate_limit(rule)] for tool, rules in desired.items()}
    withheld = withheld or WithheldChanges(has_all_ports=True, seen_ufw_rules=others, enforced_ufw_rules=others)
    seen = {tool: [*withheld.seen_ufw_rules[tool], *filter(_is_rate_limit, rules)] for tool, rules in desired.items()}
    return replace(withheld, seen_ufw_rules=seen)


def _is_rate_limit(translated: str) -> bool:
    return "-m recent" in translated


def describe_withheld_changes(config: FirewallConfig, setup_commands: Sequence[str]) -> list[WithheldRule]:
    """Describe each rule that is not in effect. `setup_commands` are those that the setup would run."""
    if not setup_commands:
        return []
    opening = "\n".join(command for command in setup_commands if "--ctorig" not in command)
    closed = [port for port in config.withheld_ports if re.search(rf"[ =]{port.partition('/')[0]}[ /]", opening)]
    descriptions = [WithheldRule(f"Shoal's rule that opens port {port} is not in effect") for port in closed]
    if config.withheld:
        descriptions += (WithheldRule(f"{rule} is not in effect") for rule in config.withheld.rules)
        descriptions += _describe_ufw_differences(config.withheld)
    return list(dict.fromkeys(descriptions))


def _describe_ufw_differences(withheld: WithheldChanges) -> Iterator[WithheldRule]:
    for tool, seen in withheld.seen_ufw_rules.items():
        enforced = withheld.enforced_ufw_rules[tool]
        for rule in seen:
            if rule not in enforced:
                text = f"ufw's rule `{_describe_ufw_rule(rule)}` is not in effect for published ports"
                yield WithheldRule(text, _list_limited_ports(rule))
        for rule in enforced:
            if rule not in seen:
                yield WithheldRule(f"ufw's former rule `{_describe_ufw_rule(rule)}` still applies to published ports")


def _list_limited_ports(translated: str) -> tuple[PortRange, ...]:
    if not _is_rate_limit(translated):
        return ()
    options = parse_rule(translated).options
    return tuple(parse_port_ranges(options.get("p", ""), options.get("ctorigdstport", "")))


def _describe_ufw_rule(translated: str) -> str:
    rule = parse_rule(translated)
    action = "limit" if _is_rate_limit(translated) else _UFW_ACTIONS.get(rule.target, "allow")
    conditions = {word: rule.options[name] for name, word in _UFW_CONDITIONS if name in rule.options}
    if conditions.keys() == {"port", "proto"}:
        return f"{action} {conditions['port']}/{conditions['proto']}"
    return " ".join([action, *(f"{word} {value}" for word, value in conditions.items())])
