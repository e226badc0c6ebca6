"""Tests the network between the hosts and the existing nodes, and picks the address of each new node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from cli.api.errors import CliError
from cli.api.ssh import SshDestination, parse_ssh_destination
from cli.provision import addresses
from cli.provision.addresses import ProbeResult, ProbeTarget
from cli.provision.facts import HostFacts, Port
from cli.provision.findings import WARNING, Finding
from cli.provision.nodes import ClusterFacts
from cli.provision.reachability import Prober, probe_reachability
from cli.provision.remote import run_over_ssh

Candidates = Mapping[str, Sequence[str]]  # addresses by host name


@dataclass(frozen=True)
class NetworkSurvey:
    hosts: Sequence[HostFacts]
    cluster: ClusterFacts
    new_ports: Mapping[str, Sequence[Port]]  # for each host that is not a node yet, the ports that it will serve
    manager_login: SshDestination | None

    def choose_addresses(self, selectors: Mapping[str, str]) -> tuple[dict[str, str], list[Finding]]:
        """Return the address of each host, and the problems of the network. Raises CliError if a probe cannot run."""
        node_targets = self._list_node_targets()
        candidates = addresses.keep_common_family(
            {facts.name: addresses.list_candidates(facts, selectors.get(facts.name, "")) for facts in self.hosts},
            [target.address for target in node_targets],
        )
        if errors := [_no_address_error(name, selectors.get(name)) for name in candidates if not candidates[name]]:
            return {}, errors
        chosen = {name: options[0] for name, options in candidates.items()}
        if not self.new_ports or len(self.hosts) + len(self.cluster.nodes) == 1:
            return chosen, []

        results, findings = self._probe(candidates, node_targets), []
        for name in self.new_ports:
            chosen[name], errors = addresses.choose_address(name, candidates[name], results)
            findings += errors
        to_nodes = [result for result in results if result.target.is_served and result.source in self.new_ports]
        for name in dict.fromkeys(target.host for target in node_targets):
            findings += addresses.describe_failures(name, to_nodes)
        return chosen, [*findings, *self._list_warnings(chosen)]

    def _list_node_targets(self) -> list[ProbeTarget]:
        names = {facts.node_id: facts.name for facts in self.hosts}
        return [
            target
            for node in self.cluster.nodes
            for target in addresses.list_node_targets(node, names.get(node.id, node.hostname))
        ]

    def _probe(self, candidates: Candidates, node_targets: Sequence[ProbeTarget]) -> list[ProbeResult]:
        probers = {
            facts.name: Prober(
                parse_ssh_destination(facts.name), facts.probe_python, self.new_ports.get(facts.name, ())
            )
            for facts in self.hosts
            if facts.probe_python
        }
        if self.cluster.nodes and len(self.new_ports) == len(self.hosts):
            probers |= self._find_manager_prober()
        new_targets = [
            ProbeTarget(name, address, port)
            for name, ports in self.new_ports.items()
            for address in candidates[name]
            for port in ports
        ]
        return probe_reachability(probers, [*node_targets, *new_targets])

    def _find_manager_prober(self) -> dict[str, Prober]:
        """Return a manager from which to probe the new hosts. Without SSH access to one, only the overlay test covers this direction."""
        recorded = (node.ssh_address for node in self.cluster.nodes if node.is_reachable_manager and node.ssh_address)
        with suppress(CliError):
            destination = self.manager_login or parse_ssh_destination(next(recorded, ""))
            run_over_ssh(destination, ["python3", "--version"])
            return {str(destination): Prober(destination, "python3")}
        return {}

    def _list_warnings(self, chosen: Mapping[str, str]) -> Iterator[Finding]:
        for facts in self.hosts:
            if not facts.probe_python:
                yield Finding(
                    facts.name, "has no Python yet, so its network is tested after Python is installed", WARNING
                )
        if not self.cluster.is_encrypted and any(addresses.is_public(chosen[name]) for name in self.new_ports):
            text = (
                "the nodes use public addresses, and overlay traffic is neither encrypted nor authenticated: allow "
                f"{self.cluster.data_path_port}/udp only between the nodes"
            )
            yield Finding("", text, WARNING)


def _no_address_error(name: str, selector: str | None) -> Finding:
    condition = f"matches --advertise-addr {selector} and " if selector else ""
    return Finding(
        name, f"has no address that {condition}has the IP version of the other nodes: check `ip address` on it"
    )
