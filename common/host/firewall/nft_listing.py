"""Parses the chains in the output of `nft list`. It performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

_TABLE = re.compile(r"table (\S+) (\S+) {")
_CHAIN = re.compile(r"chain (\S+) {")
_HOOK = re.compile(r"type filter hook (\w+) .*; policy (\w+);")
_HANDLE = re.compile(r" # handle (\d+)$")
_COMMENT = re.compile(r'\bcomment "([^"]*)"')
_NO_EFFECT = re.compile(
    r'xt match "?comment"?|/\*.*?\*/|\bcomment "[^"]*"|\bcounter( packets \d+ bytes \d+)?(?!\S)'
    r'|(?<!\S)log( prefix "[^"]*"| (level|flags|group) \w+)*(?!\S)'
)
# How nft prints the REJECT target of iptables depends on its version and build.
_DENIAL = re.compile(r'(ct state \S*new\S* )?(drop|reject|xt target "?REJECT|# xt_REJECT)\b')
_JUMP_TARGET = re.compile(r"\b(?:jump|goto) ([^\s,]+)")
_JUMP = re.compile(r"(?:jump|goto) (\S+)")


class NftRule(NamedTuple):
    text: str  # without counters, logging and comments
    comment: str
    handle: str  # empty unless listed with --handle


@dataclass
class NftChain:
    """Describes a chain. Only base chains of the type `filter` have a `hook` and a `policy`."""

    family: str
    table: str
    name: str
    hook: str = ""
    policy: str = ""
    rules: list[NftRule] = field(default_factory=list)

    @property
    def path(self) -> str:
        return f"{self.family} {self.table} {self.name}"

    @property
    def is_foreign_filter(self) -> bool:
        is_own = self.table.partition("_")[0] == "shoal"
        return self.hook in ("input", "forward", "output") and self.family in ("ip", "ip6", "inet") and not is_own


def parse_chains(listing: str) -> list[NftChain]:
    chains = []
    table = None
    chain = None
    for line in map(str.strip, listing.splitlines()):
        if match := _TABLE.match(line):  # a comment follows if a process owns the table
            table = match
        elif table and (match := _CHAIN.match(line)):
            chain = NftChain(table[1], table[2], match[1])
            chains.append(chain)
        elif line == "}":
            chain = None
        elif chain and (match := _HOOK.match(line)):
            chain.hook = match[1]
            chain.policy = match[2]
        elif chain and line:
            chain.rules.append(_parse_rule(line))
    return chains


def _parse_rule(line: str) -> NftRule:
    handle = _HANDLE.search(line)
    comment = _COMMENT.search(line)
    text = _NO_EFFECT.sub("", _HANDLE.sub("", line))
    return NftRule(" ".join(text.split()), comment[1] if comment else "", handle[1] if handle else "")


def find_default_denial(chain: NftChain, table: list[NftChain]) -> int | None:
    """Return the number of rules that precede the chain's default denial, or None if it has none."""
    for index, rule in enumerate(chain.rules):
        if rule.text == "accept":
            return None
        if rule.text == "return":
            return index if chain.policy == "drop" else None
        jump = _JUMP.fullmatch(rule.text)
        targets = [other for other in table if other.name == jump[1]] if jump else []
        if _DENIAL.match(rule.text) or any(find_default_denial(target, table) is not None for target in targets):
            return index
    return len(chain.rules) if chain.policy == "drop" else None


def expand_jumps(rules: list[str], table: list[NftChain]) -> Iterator[str]:
    """Yield the rules and those of the chains that they lead to, each prefixed with the conditions of the jumps to it."""
    unvisited = {chain.name: chain for chain in table}
    pending = [*rules]
    while pending:
        rule = pending.pop()
        yield rule
        condition = _JUMP_TARGET.split(rule)[0]
        for name in _JUMP_TARGET.findall(rule):
            if target := unvisited.pop(name, None):
                pending += [condition + inner.text for inner in target.rules]
