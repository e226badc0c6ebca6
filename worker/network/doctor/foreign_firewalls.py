"""Detects other firewalls that block container traffic. In nftables, one table cannot accept a packet that another table drops.

The check finds `forward` chains that drop by default and do not accept a network's bridge in both directions. Shoal does not own
those chains, so it only reports them, along with the command that adds the missing rules.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import lru_cache, partial

import msgspec

from common.protocol.doctor import FORWARDING_BLOCKED
from worker.network.checks import CheckedNetworkResource, Facts, NetworkDriftCheck
from worker.network.doctor.tables import nft_ruleset_generation
from worker.network.kernel import nft
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import BridgeFirewallRules

_TABLE = re.compile(r"table (\S+) (\S+) {")
_CHAIN = re.compile(r"chain (\S+) {")
_FORWARD = re.compile(r"type filter hook forward .*; policy (\w+);")
_DROP_VERDICTS = ("drop", "reject")
_ACCEPT_RULE = re.compile(r"\b(accept|\S*trusted)$")  # firewalld's trusted zone accepts everything


class BlockingFirewallChain(msgspec.Struct, frozen=True):
    """Describes a forward chain that drops packets by default. `rules` are all the rules of the chain's table."""

    family: str
    table: str
    chain: str
    rules: tuple[str, ...]

    def blocks_network(self, network: BridgeFirewallRules) -> bool:
        versions = {"ip": {4}, "ip6": {6}}.get(self.family, {4, 6})
        applies = any(subnet.version in versions for subnet in network.subnets)
        return applies and not all(self._accepts_interface(key, network.interface) for key in ("iifname", "oifname"))

    def _accepts_interface(self, key: str, interface: str) -> bool:
        patterns = (re.search(rf'{key} "([^"]+)"', rule) for rule in self.rules if _ACCEPT_RULE.search(rule))
        return any(match and fnmatchcase(interface, match[1]) for match in patterns)

    def fix_command(self, interface: str) -> str:
        """Return the command that allows the bridge's traffic, for the tool that manages the chain."""
        if self.table == "firewalld":
            return f"firewall-cmd --permanent --zone=trusted --add-interface={interface} && firewall-cmd --reload"
        flags = ("-i", "-o")
        if self.table == "filter" and self.chain == "FORWARD":
            chain = "DOCKER-USER" if any("jump DOCKER-USER" in rule for rule in self.rules) else self.chain
            tool = "ip6tables" if self.family == "ip6" else "iptables"
            return " && ".join(f"{tool} -I {chain} {flag} {interface} -j ACCEPT" for flag in flags)
        rule = f"nft insert rule {self.family} {self.table} {self.chain}"
        return " && ".join(f"{rule} {flag}ifname {interface} accept" for flag in ("i", "o"))


def parse_blocking_chains(listing: str) -> Iterator[BlockingFirewallChain]:
    family, table, chain, current = "", "", "", ""
    verdicts: dict[str, str] = {}  # default verdict of each base chain
    rules = []
    for line in map(str.strip, listing.splitlines()):
        if match := _TABLE.fullmatch(line):
            family, table = match[1], match[2]
        elif match := _CHAIN.fullmatch(line):
            chain = current = match[1]
        elif hook := _FORWARD.fullmatch(line):
            verdicts[chain] = hook[1]
        elif line == "}":
            current = ""
        elif current:
            rules.append(line)
            if chain in verdicts and line.split()[0] in _DROP_VERDICTS:
                verdicts[chain] = "drop"
    yield from (
        BlockingFirewallChain(family, table, name, tuple(rules))
        for name, verdict in verdicts.items()
        if verdict == "drop"
    )


class ForeignFirewallChecks:
    def __init__(self, catalog: NetworkCatalog) -> None:
        self._catalog = catalog

    def checks(self) -> Iterator[NetworkDriftCheck]:
        for network in self._catalog:
            if network.mode == "bridge" and network.index and not network.firewall_rules.internal:
                yield NetworkDriftCheck(
                    name=f"other firewalls on {network.options.interface}",
                    networks=frozenset({network.id}),
                    desired=dict,
                    read=partial(_read_blocking_facts, network.name, network.firewall_rules),
                    repair=_skip_repair,
                    automatic=False,
                )


def _read_blocking_facts(name: str, network: BridgeFirewallRules) -> Facts:
    subject = FORWARDING_BLOCKED + " in chain {0.chain} of table {0.family} {0.table}"
    hint = "set by another firewall; run `{}` to allow container traffic"
    return {
        CheckedNetworkResource(name, subject.format(chain)): hint.format(chain.fix_command(network.interface))
        for chain in _load_blocking_chains(os.stat("/proc/thread-self/ns/net").st_ino, nft_ruleset_generation())
        if chain.blocks_network(network)
    }


@lru_cache(maxsize=1)
def _load_blocking_chains(namespace: int, generation: int) -> tuple[BlockingFirewallChain, ...]:
    """Return the blocking chains in the calling thread's namespace. The arguments only serve as the cache key."""
    tables = _forwarding_tables(nft.apply_nft_script("list chains\n"))
    return tuple(
        chain for table in tables for chain in parse_blocking_chains(nft.apply_nft_script(f"list table {table}\n"))
    )


def _forwarding_tables(chains: str) -> list[str]:
    """Return the tables that have a forward hook, given the output of `list chains`."""
    table, tables = "", []
    for line in map(str.strip, chains.splitlines()):
        if match := _TABLE.fullmatch(line):
            table = f"{match[1]} {match[2]}"
        elif _FORWARD.fullmatch(line):
            tables.append(table)
    return tables


async def _skip_repair() -> None:
    """Leave the repair to the administrator."""
