"""Detects other firewalls that block container traffic. In nftables, one table cannot accept a packet that another table drops.

The check finds `forward` chains that deny by default and do not accept a network's traffic in both directions. Changing them needs the
administrator's consent (common/host/firewall), so the check only reports them.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import lru_cache, partial
from ipaddress import ip_network
from typing import NamedTuple

import msgspec

from common.host.firewall.config import BRIDGE_GROUP, SETUP_COMMAND
from common.host.firewall.nft_listing import NftChain, expand_jumps, find_default_denial, parse_chains
from common.protocol.doctor import FORWARDING_BLOCKED
from worker.network.checks import CheckedNetworkResource, Facts, NetworkDriftCheck
from worker.network.doctor.tables import nft_ruleset_generation
from worker.network.kernel import nft
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import BridgeFirewallRules, LiveNetwork

_ACCEPT_RULE = re.compile(r"\b(accept|\S*trusted)$")  # firewalld's trusted zone accepts everything
_UNTRANSLATED_GROUP = re.compile(r'xt match "?devgroup|# xt_devgroup')  # from an nft that lacks libxtables


class BlockingFirewallChain(msgspec.Struct, frozen=True):
    """Describes a forward chain that denies packets by default. `rules` are the accept rules that come before that default."""

    family: str
    table: str
    chain: str
    rules: tuple[str, ...]

    @property
    def description(self) -> str:
        return f"chain {self.chain} of table {self.family} {self.table}"

    def blocks_network(self, network: BridgeFirewallRules) -> bool:
        versions = {"ip": {4}, "ip6": {6}}.get(self.family, {4, 6})
        if not any(subnet.version in versions for subnet in network.subnets):
            return False
        accepts_outbound = any(_matches_network(rule, "iif", "saddr", network) for rule in self.rules)
        accepts_inbound = any(
            rule == "ct status dnat accept" or _matches_network(rule, "oif", "daddr", network) for rule in self.rules
        )
        return not (accepts_outbound and accepts_inbound)


def _matches_network(rule: str, interface_key: str, address_key: str, network: BridgeFirewallRules) -> bool:
    if rule == "accept" or _UNTRANSLATED_GROUP.match(rule):
        return True
    if group := re.search(rf"{interface_key}group (0x[0-9a-f]+|\d+)", rule):
        return int(group[1], 0) == BRIDGE_GROUP
    if names := re.search(rf'{interface_key}(?:name)? ("[^"]+"|{{[^}}]+}})', rule):
        return any(fnmatchcase(network.interface, pattern) for pattern in re.findall(r'"([^"]+)"', names[1]))
    if prefix := re.search(rf"ip6? {address_key} ([0-9a-f.:]+/\d+)", rule):
        return any(subnet.network_address in ip_network(prefix[1], strict=False) for subnet in network.subnets)
    return False


def find_blocking_chains(table: list[NftChain]) -> Iterator[BlockingFirewallChain]:
    for chain in table:
        position = find_default_denial(chain, table) if chain.hook == "forward" else None
        if position is not None:
            rules = expand_jumps([rule.text for rule in chain.rules[: position + 1]], table)
            yield BlockingFirewallChain(chain.family, chain.table, chain.name, (*filter(_ACCEPT_RULE.search, rules),))


class HostRuleset(NamedTuple):
    chains: list[NftChain]  # of the other firewalls
    blocking_chains: list[BlockingFirewallChain]


def read_host_ruleset() -> HostRuleset:
    """Read the firewalls of the calling thread's namespace. This blocks, and returns the same object until a rule changes."""
    return _read_ruleset(os.stat("/proc/thread-self/ns/net").st_ino, nft_ruleset_generation())


@lru_cache(maxsize=1)
def _read_ruleset(namespace: int, generation: int) -> HostRuleset:
    """The arguments only serve as the cache key."""
    headers = parse_chains(nft.apply_nft_script("list chains\n"))
    ruleset = HostRuleset([], [])
    for name in dict.fromkeys(f"{chain.family} {chain.table}" for chain in headers if chain.is_foreign_filter):
        try:
            table = parse_chains(nft.apply_nft_script(f"list table {name}\n"))
        except nft.NftError as error:
            if "No such file" in str(error):  # its firewall is reloading
                continue
            raise
        ruleset.chains.extend(table)
        ruleset.blocking_chains.extend(find_blocking_chains(table))
    return ruleset


def list_routed_networks(catalog: NetworkCatalog) -> list[LiveNetwork]:
    """Return the networks whose traffic the host forwards."""
    return [network for network in catalog if network.mode == "bridge" and not network.firewall_rules.internal]


class ForeignFirewallChecks:
    def __init__(self, catalog: NetworkCatalog) -> None:
        self._catalog = catalog

    def checks(self) -> Iterator[NetworkDriftCheck]:
        for network in list_routed_networks(self._catalog):
            yield NetworkDriftCheck(
                name=f"other firewalls on {network.options.interface}",
                networks=frozenset({network.id}),
                desired=dict,
                read=partial(_read_blocking_facts, network.name, network.firewall_rules),
                repair=_skip_repair,
                automatic=False,
            )


def _read_blocking_facts(name: str, network: BridgeFirewallRules) -> Facts:
    hint = f"set by another firewall; run `{SETUP_COMMAND}` on that node to allow container traffic permanently"
    return {
        CheckedNetworkResource(name, f"{FORWARDING_BLOCKED} in {chain.description}"): hint
        for chain in read_host_ruleset().blocking_chains
        if chain.blocks_network(network)
    }


async def _skip_repair() -> None:
    """Leave the repair to the administrator."""
