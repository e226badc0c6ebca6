"""Tests finding other firewalls that block container traffic in nft output, and the suggested fixes."""

from ipaddress import ip_network

import pytest

from worker.network.doctor.foreign_firewalls import parse_blocking_chains
from worker.network.model.live import BridgeFirewallRules

NETWORK = BridgeFirewallRules("shoal0", (ip_network("172.20.0.0/16"),), internal=False, masquerade=True)
CHAIN_HEADER = "type filter hook forward priority filter; policy {};"
DOCKER_USER_REMEDY = "iptables -I DOCKER-USER -i shoal0 -j ACCEPT && iptables -I DOCKER-USER -o shoal0 -j ACCEPT"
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


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        (nft_ruleset("ip filter", "FORWARD", "drop", "counter jump DOCKER-USER"), DOCKER_USER_REMEDY),
        (nft_ruleset("ip filter", "FORWARD", "drop"), DOCKER_USER_REMEDY.replace("DOCKER-USER", "FORWARD")),
        (
            nft_ruleset("ip filter", "FORWARD", "drop", *ACCEPT_RULES[:1]),
            DOCKER_USER_REMEDY.replace("DOCKER-USER", "FORWARD"),
        ),
        (
            nft_ruleset(
                "inet firewalld",
                "filter_FORWARD",
                "accept",
                "ct state established accept",
                "reject with icmpx admin-prohibited",
            ),
            "firewall-cmd --permanent --zone=trusted --add-interface=shoal0 && firewall-cmd --reload",
        ),
        (
            nft_ruleset("inet mine", "way", "drop"),
            "nft insert rule inet mine way iifname shoal0 accept && nft insert rule inet mine way oifname shoal0 accept",
        ),
    ],
)
def test_blocking_forward_chain_is_reported_with_a_remedy(text: str, remedy: str) -> None:
    (obstacle,) = parse_blocking_chains(text)
    assert obstacle.blocks_network(NETWORK)
    assert obstacle.fix_command("shoal0") == remedy


@pytest.mark.parametrize(
    "text",
    [
        nft_ruleset("ip filter", "FORWARD", "accept", 'iifname "eth0" drop'),
        nft_ruleset("ip filter", "FORWARD", "drop", *ACCEPT_RULES),
        nft_ruleset("ip filter", "FORWARD", "drop", "jump other", others=ACCEPT_RULES),
        nft_ruleset("ip6 filter", "FORWARD", "drop"),
        nft_ruleset(
            "inet firewalld", "filter_FORWARD", "accept", "reject",
            others=('iifname "shoal0" goto filter_FWD_trusted', 'oifname "shoal0" goto filter_FWD_trusted'),
        ),
    ],
)  # fmt: skip
def test_chain_that_does_not_block_the_bridge_is_not_reported(text: str) -> None:
    assert not any(obstacle.blocks_network(NETWORK) for obstacle in parse_blocking_chains(text))
