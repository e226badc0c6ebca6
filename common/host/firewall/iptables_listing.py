"""Parses the output of `iptables -S`. It performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from common.host.firewall.allow_lists import AllowRule, PortRange, parse_port_ranges

_COMMENT = re.compile(r'-m comment --comment ("(\\.|[^"\\])*"|\S+) ')
# Matches that every new connection satisfies.
_NEUTRAL_MATCH = re.compile(rf"{_COMMENT.pattern}|-m \w+ --(ct)?state \S*NEW\S* ")
_UFW_DEFAULT = re.compile(r"-j ufw6?-(after|reject)-")
_LOG_RULE = re.compile(r"-j (NF)?LOG\b")
_OPTION = re.compile(r"(?<!\S)--?([\w-]+) ([^\s!-]\S*)")
_ADDRESS_OPTIONS = ("s", "d", "i", "match-set", "src-range", "mac-source", "source-country")


class IptablesRule(NamedTuple):
    options: dict[str, str]  # the first value of each option, by its name without dashes

    @property
    def target(self) -> str:
        return self.options.get("j") or self.options.get("g", "")

    @property
    def is_limited(self) -> bool:
        """Whether the rule applies only to some addresses or interfaces."""
        return any(name in self.options for name in _ADDRESS_OPTIONS)

    def list_ports(self, option: str = "dport") -> list[PortRange]:
        text = self.options.get(option) or self.options.get(f"{option}s", "")
        return parse_port_ranges(self.options.get("p", ""), text)


def parse_rule(text: str) -> IptablesRule:
    return IptablesRule(dict(_OPTION.findall(_COMMENT.sub("", text))))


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

    @property
    def has_loaded_ufw_rules(self) -> bool:
        """Whether ufw has finished loading the administrator's rules. It adds the jump to them last."""
        return any(f"-j {name}-user-input" in self.chains.get(f"{name}-before-input", []) for name in ("ufw", "ufw6"))

    def find_default_denial(self, chain: str) -> int | None:
        """Return the number of rules that precede the chain's default denial and its logging, or None if it accepts by default."""
        rules = self.chains.get(chain, [])
        position = self._find_final_rule(chain)
        if position is None:
            if self._policies.get(chain) != "DROP":
                return None
            position = len(rules)
        ufw_default = self.find_ufw_default(chain)
        if ufw_default is not None:
            position = min(position, ufw_default)
        while position and _LOG_RULE.search(rules[position - 1]):
            position -= 1
        return position

    def find_ufw_default(self, chain: str) -> int | None:
        """Return the number of rules that precede ufw's default, whether it allows or denies, or None without ufw."""
        rules = self.chains.get(chain, [])
        return next((index for index, rule in enumerate(rules) if _UFW_DEFAULT.match(rule)), None)

    def list_allow_rules(self) -> Iterator[AllowRule]:
        """Yield the exceptions to the default denial of inbound connections, if there is one."""
        if self.find_default_denial("INPUT") is not None:
            yield from self._list_allow_rules("INPUT", [], is_limited=False)

    def _list_allow_rules(self, chain: str, ports: list[PortRange], *, is_limited: bool) -> Iterator[AllowRule]:
        """Follow the chain's jumps. `ports` and `is_limited` are the conditions of the jumps to it."""
        for rule in map(parse_rule, self.chains.get(chain, [])):
            rule_ports = rule.list_ports() or ports
            is_rule_limited = rule.is_limited or is_limited
            if rule.target == "ACCEPT":
                yield from (AllowRule(each, is_rule_limited) for each in rule_ports)
            else:
                yield from self._list_allow_rules(rule.target, rule_ports, is_limited=is_rule_limited)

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
