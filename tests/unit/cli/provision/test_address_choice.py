"""Tests the choice of addresses on a modeled network. No packets are sent."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import pytest

from cli.provision import network_survey
from cli.provision.address_change import AddressChange
from cli.provision.address_choice import choose_addresses
from cli.provision.addresses import ProbeResult, ProbeTarget
from cli.provision.facts import DaemonFacts, HostFacts, Port
from cli.provision.network_survey import AddressPlan, NetworkSurvey
from cli.provision.nodes import ClusterFacts, ClusterNode
from cli.provision.reachability import Prober
from tests.unit.cli.provision.fakes import debian_host

PUBLIC = "192.88.99."
PRIVATE = "10.0.0."
OTHER_PRIVATE = "10.9.0."
IPV6 = "2001:db8::"
BLOCKED = "100.64.0."
PORT = Port(4789, "udp")


@pytest.fixture(autouse=True)
def separate_networks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Connect only the addresses that have the same prefix."""

    def probe(probers: Mapping[str, Prober], targets: Sequence[ProbeTarget]) -> list[ProbeResult]:
        return [
            ProbeResult(name, target, "" if source[:-1] == target.address[:-1] != BLOCKED else "timed out", source)
            for name, prober in probers.items()
            for source in prober.addresses
            for target in targets
            if target.host != name
        ]

    monkeypatch.setattr(network_survey, "probe_reachability", probe)


def host(number: int, *prefixes: str, advertises: str = "") -> HostFacts:
    """Return a host that SSH reaches on its first network."""
    interfaces = tuple((f"eth{index}", f"{prefix}{number}") for index, prefix in enumerate(prefixes))
    facts = debian_host(number, interface_addresses=interfaces, server_address=interfaces[0][1])
    return replace(facts, daemon=DaemonFacts(f"id{number}", f"{advertises}{number}")) if advertises else facts


def plan(*hosts: HostFacts, selector: str = "") -> AddressPlan:
    nodes = [
        ClusterNode(id=h.node_id, hostname=h.hostname, peer_address=f"{h.daemon.address}:7946")
        for h in hosts
        if h.daemon
    ]
    new_ports = {h.name: [PORT] for h in hosts if not h.daemon}
    survey = NetworkSurvey(hosts, ClusterFacts(nodes=tuple(nodes), is_encrypted=True), new_ports, None)
    return survey.choose_addresses({h.name: selector for h in hosts})


@pytest.mark.parametrize(
    ("hosts", "network"),
    [
        ([host(1, PUBLIC, PRIVATE), host(2, PUBLIC, PRIVATE)], PRIVATE),
        ([host(1, PUBLIC, PRIVATE), host(2, PUBLIC, PRIVATE), host(3, PUBLIC, OTHER_PRIVATE)], PUBLIC),
        ([host(1, PRIVATE, OTHER_PRIVATE), host(2, OTHER_PRIVATE, PRIVATE)], PRIVATE),
        ([host(1, PUBLIC, PRIVATE, advertises=PUBLIC), host(2, PRIVATE, PUBLIC)], PUBLIC),
        ([host(1, IPV6, PUBLIC), host(2, IPV6, PUBLIC)], PUBLIC),
        ([host(1, PUBLIC, IPV6), host(2, IPV6)], IPV6),
        ([host(1, IPV6, BLOCKED), host(2, IPV6, BLOCKED)], IPV6),
        ([host(1, IPV6, BLOCKED)], IPV6),
        ([host(1, IPV6, PUBLIC)], PUBLIC),
    ],
)
def test_all_hosts_use_one_network(hosts: list[HostFacts], network: str) -> None:
    expected = {facts.name: f"{network}{number}" for number, facts in enumerate(hosts, 1)}
    assert plan(*hosts) == AddressPlan(expected, [], None)


def test_routes_decide_if_every_combination_works() -> None:
    results = [
        ProbeResult("b", ProbeTarget("a", "10.0.0.1", PORT), source_address="10.9.0.2", is_detour=True),
        ProbeResult("b", ProbeTarget("a", "10.0.0.1", PORT), source_address="10.0.0.2"),
    ]
    assert choose_addresses({"a": ["10.0.0.1"], "b": ["10.9.0.2", "10.0.0.2"]}, {}, results)["b"] == "10.0.0.2"


def test_only_node_moves_for_a_new_host_or_on_request() -> None:
    node = host(1, PRIVATE, PUBLIC, advertises=PRIVATE)
    change = AddressChange(node.name, f"{PRIVATE}1", f"{PUBLIC}1")
    assert plan(node).change is None
    assert plan(node, host(2, PUBLIC)).change == change
    assert plan(node, selector="eth1").change == change


def test_address_that_the_user_selected_is_not_changed_automatically() -> None:
    result = plan(host(1, PUBLIC, PRIVATE, advertises=PRIVATE), host(2, PUBLIC))
    assert result.change is None
    assert "--advertise-addr HOST=ADDRESS" in result.findings[0].text


def test_nodes_of_a_larger_cluster_keep_their_addresses() -> None:
    nodes = [host(number, PRIVATE, PUBLIC, advertises=PRIVATE) for number in (1, 2)]
    assert "does not match --advertise-addr eth1" in plan(*nodes, selector="eth1").findings[0].text
    assert "the cluster's private network" in plan(*nodes, host(3, PUBLIC)).findings[0].text


def test_unreachable_host_names_the_source_and_the_port() -> None:
    error = plan(host(1, BLOCKED), host(2, BLOCKED)).findings[0]
    assert str(error).startswith(f"admin@node1: admin@node2 cannot reach 4789/udp at {BLOCKED}1 (timed out)")
