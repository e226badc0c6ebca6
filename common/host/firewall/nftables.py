"""Adds rules to hand-written nftables chains that deny by default, just before that default."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from common.host.firewall.allow_lists import AllowRule, parse_port_ranges
from common.host.firewall.commands import query_if_available, run_command
from common.host.firewall.config import BRIDGE_GROUP, OWNER_COMMENT, FirewallConfig
from common.host.firewall.nft_listing import NftChain, expand_jumps, find_default_denial, parse_chains

_PORT_MATCH = re.compile(r"\b(tcp|udp|th) dport ({[^}]*}|[\d-]+)")
_ADDRESS_MATCH = re.compile(r"\b(saddr|daddr|iif|iifname)\b")


class BaseChain(NamedTuple):
    chain: NftChain
    table: list[NftChain]


def read_base_chains(iptables_chains: Collection[str]) -> Iterator[BaseChain]:
    """Yield all filtering chains except firewalld's and `iptables_chains`, which are given by path."""

    def is_hand_written(chain: NftChain) -> bool:
        return chain.is_foreign_filter and chain.table != "firewalld" and chain.path not in iptables_chains

    chains = filter(is_hand_written, parse_chains(query_if_available("nft list chains")))
    for name in dict.fromkeys(shlex.join([chain.family, chain.table]) for chain in chains):
        table = parse_chains(run_command(f"nft --handle --terse list table {name}"))
        yield from (BaseChain(chain, table) for chain in filter(is_hand_written, table))


def list_nft_allow_rules(chains: Iterable[BaseChain]) -> Iterator[AllowRule]:
    """Yield the exceptions to the default denial of inbound connections."""
    for chain, table in chains:
        position = find_default_denial(chain, table)
        if chain.hook == "input" and position is not None:
            for text in expand_jumps([rule.text for rule in chain.rules[: position + 1]], table):
                yield from _parse_allow_rule(text)


def _parse_allow_rule(text: str) -> Iterator[AllowRule]:
    match = _PORT_MATCH.search(text)
    if not (match and text.endswith("accept")):
        return
    protocols = ("tcp", "udp") if match[1] == "th" else (match[1],)
    for protocol in protocols:
        for ports in parse_port_ranges(protocol, match[2]):
            yield AllowRule(ports, is_limited=bool(_ADDRESS_MATCH.search(text)))


def plan_nftables(config: FirewallConfig, chains: Iterable[BaseChain]) -> Iterator[str]:
    for chain, table in chains:
        yield from (shlex.join(["nft", change]) for change in _plan_chain(config, chain, table))


def list_missing_nft_rules(config: FirewallConfig, chains: Iterable[BaseChain]) -> Iterator[str]:
    """Name the rules for inbound connections that the chains lack."""
    for chain, table in chains:
        admits_connections = chain.hook in ("input", "forward") and not config.outbound_only
        has_own_rules = any(rule.comment == OWNER_COMMENT for rule in chain.rules)
        if admits_connections and not has_own_rules and find_default_denial(chain, table) is not None:
            yield _name_rule(chain)


def _name_rule(chain: NftChain) -> str:
    ports = "published ports" if chain.hook == "forward" else "its ports"
    return f"Shoal's rule for {ports} in chain {chain.path} of nftables"


def _plan_chain(config: FirewallConfig, chain: NftChain, table: list[NftChain]) -> Iterator[str]:
    position = find_default_denial(chain, table)
    effective = []
    if config.enabled and position is not None:
        ports = config.inbound_ports if chain.hook == "input" else config.open_ports
        desired = [*_list_rules(config, chain, ports)]
        effective = [rule for rule in chain.rules[:position] if rule.text in desired]
        if position < len(chain.rules):
            verb = f"insert rule {chain.path} position {chain.rules[position].handle}"
        else:
            verb = f"add rule {chain.path}"
        existing = {rule.text for rule in effective}
        yield from (f'{verb} {text} comment "{OWNER_COMMENT}"' for text in desired if text not in existing)

    for rule in chain.rules:
        if rule.comment == OWNER_COMMENT and rule not in effective:
            yield f"delete rule {chain.path} handle {rule.handle}"


def _list_rules(config: FirewallConfig, chain: NftChain, ports: list[str]) -> Iterator[str]:
    """Yield the rules exactly as nft prints them. They mirror those of iptables.py."""
    is_withheld = config.withholds(_name_rule(chain))
    if chain.hook == "forward" and (config.outbound_only or is_withheld):
        yield f"oifgroup {BRIDGE_GROUP} ct state established,related accept"
    elif chain.hook != "input":
        yield f"oifgroup {BRIDGE_GROUP} accept"
    if chain.hook == "forward":
        yield f"iifgroup {BRIDGE_GROUP} accept"
        return
    if chain.family != "ip" and not config.outbound_only:
        yield f'{"iifname" if chain.hook == "input" else "oifname"} "{config.wireguard_interface}" accept'
    if is_withheld:
        return
    for port in ports:
        number, protocol = port.split("/")
        yield f"{protocol} dport {number} accept"
