"""Tests finding other firewalls that block container traffic in nft output."""

from ipaddress import ip_network

import pytest

from common.host.firewall.nft_listing import parse_chains
from worker.network.doctor.foreign_firewalls import find_blocking_chains
from worker.network.model.live import BridgeFirewallRules

NETWORK = BridgeFirewallRules("shoal0", (ip_network("172.20.0.0/16"),), internal=False, masquerade=True)
CHAIN_HEADER = "type filter hook forward priority filter; policy {};"
ACCEPT_RULES = ('iifname "shoal*" counter packets 0 bytes 0 accept', 'oifname "shoal0" accept')


def nft_ruleset(table: str, chain: str, policy: str, *rules: str, others: tuple[str, ...] = ()) -> str:
    lines = [
        f"table {table} {{",
        "chain other {",
        *others,
        "}",
        f"chain {chain} {{",
        CHAIN_HEADER.format(policy),
        *rules,
        "}",
        "}",
    ]
    return "\n".join(lines)


def list_blocks(listing: str) -> list[str]:
    return [chain.description for chain in find_blocking_chains(parse_chains(listing)) if chain.blocks_network(NETWORK)]


@pytest.mark.parametrize(
    ("policy", "rules", "others"),
    [
        ("drop", (), ()),
        ("drop", ACCEPT_RULES[:1], ()),
        ("drop", (), ACCEPT_RULES),
        ("drop", ('iifname "eth1" jump other',), ("accept",)),
        ("accept", ("counter packets 3 bytes 180 reject with icmp host-prohibited",), ()),
        ("accept", ('counter packets 0 bytes 0 xt target "REJECT"',), ()),
        ("accept", ('log prefix "denied: " drop comment "the rest"', *ACCEPT_RULES), ()),
        ("accept", ("jump other",), ("drop",)),
    ],
)
def test_blocking_forward_chain_is_reported(policy: str, rules: tuple[str, ...], others: tuple[str, ...]) -> None:
    listing = nft_ruleset("ip filter", "FORWARD", policy, *rules, others=others)
    assert list_blocks(listing) == ["chain FORWARD of table ip filter"]


def test_table_that_a_process_owns_is_named() -> None:
    listing = nft_ruleset("inet firewalld", "filter_FORWARD", "accept", "ct status dnat accept", "reject")
    owned = listing.replace("{", "{ # progname firewalld\nflags owner,persist", 1)
    assert list_blocks(owned) == ["chain filter_FORWARD of table inet firewalld"]


@pytest.mark.parametrize(
    "listing",
    [
        nft_ruleset("ip filter", "FORWARD", "accept", 'iifname "eth0" drop'),
        nft_ruleset("ip filter", "FORWARD", "drop", *ACCEPT_RULES),
        nft_ruleset("ip filter", "FORWARD", "drop", "jump other", others=ACCEPT_RULES),
        nft_ruleset("ip filter", "FORWARD", "drop", "jump other", others=("counter packets 0 bytes 0 accept",)),
        nft_ruleset("ip filter", "FORWARD", "drop", "iifgroup 0x5348 accept", 'oifgroup 21320 accept comment "shoal"'),
        nft_ruleset("ip filter", "FORWARD", "drop", "ip saddr 172.16.0.0/12 accept", "ct status dnat accept"),
        nft_ruleset("ip6 filter", "FORWARD", "drop"),
        nft_ruleset(
            "inet firewalld", "filter_FORWARD", "accept", "ct status dnat accept", "jump other", "reject",
            others=('iifname "shoal0" goto filter_FWD_trusted',),
        ),
    ],
)  # fmt: skip
def test_chain_that_does_not_block_the_bridge_is_not_reported(listing: str) -> None:
    assert list_blocks(listing) == []
