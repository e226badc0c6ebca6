"""Tests the network between the hosts and the existing nodes, and picks the addresses."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from cli.api.errors import CliError
from cli.api.ssh import SshDestination, parse_ssh_destination
from cli.provision import address_choice, addresses
from cli.provision.address_change import AddressChange
from cli.provision.address_choice import Candidates
from cli.provision.addresses import ProbeResult, ProbeTarget
from cli.provision.facts import HostFacts, Port
from cli.provision.findings import WARNING, Finding
from cli.provision.nodes import ClusterFacts
from cli.provision.reachability import Prober, probe_reachability
from cli.provision.remote import run_over_ssh


class AddressPlan(NamedTuple):
    addresses: dict[str, str]  # by host name
    findings: list[Finding]
    change: AddressChange | None = None


@dataclass(frozen=True)
class NetworkSurvey:
    hosts: Sequence[HostFacts]
    cluster: ClusterFacts
    new_ports: Mapping[str, Sequence[Port]]  # for each host that is not a node yet, the ports that it will serve
    manager_login: SshDestination | None

    def choose_addresses(self, selectors: Mapping[str, str]) -> AddressPlan:
        """Return the address of each host, and the problems of the network. Raises CliError if a probe cannot run."""
        current = {target.host: target.address for target in self._list_node_targets()}
        current |= {facts.name: facts.daemon.address for facts in self.hosts if facts.daemon and facts.daemon.address}
        candidates = {name: [address] for name, address in current.items()}
        errors = []
        for facts in self.hosts:
            selector = selectors.get(facts.name, "")
            candidates[facts.name] = self._list_candidates(facts, selector, current.get(facts.name, ""))
            if not candidates[facts.name]:
                errors.append(_no_address_error(facts, selector))
        if errors:
            return AddressPlan({}, errors)

        if len(candidates) == 1:
            [facts] = self.hosts
            chosen = {facts.name: addresses.choose_first_address(facts, candidates[facts.name])}
            return AddressPlan(chosen, [], _find_change(current, chosen))

        compatible = address_choice.keep_common_families(candidates)
        if not all(compatible.values()):
            return AddressPlan({}, [_no_common_family_error(candidates)])

        results = self._probe(compatible) if self.new_ports else []
        chosen = address_choice.choose_addresses(compatible, current, results)
        findings = [*self._list_errors(chosen, results), *self._list_warnings(chosen)]
        findings += self._warn_about_ipv4_networks(current)
        return AddressPlan(chosen, findings, _find_change(current, chosen))

    def _list_candidates(self, facts: HostFacts, selector: str, current: str) -> list[str]:
        """Return the addresses to choose from. A node keeps its `current` one, unless it is the only node."""
        matching = addresses.list_candidates(facts, selector)
        if not current:
            return matching

        is_only_node = len(self.cluster.nodes) == 1
        if selector and current not in matching:
            return matching if is_only_node else []

        is_default = not selector and current == addresses.choose_first_address(facts, matching)
        if is_only_node and is_default and self.new_ports:
            return matching
        return [current]

    def _list_node_targets(self) -> list[ProbeTarget]:
        names = {facts.node_id: facts.name for facts in self.hosts}
        return [
            target
            for node in self.cluster.nodes
            for target in addresses.list_node_targets(node, names.get(node.id, f"{node.hostname} ({node.id[:12]})"))
        ]

    def _list_targets(self, candidates: Candidates) -> Iterator[ProbeTarget]:
        for target in self._list_node_targets():
            for address in candidates[target.host]:
                yield target._replace(address=address, is_alternative=address != target.address)

        for name, ports in self.new_ports.items():
            yield from (ProbeTarget(name, address, port) for address in candidates[name] for port in ports)

    def _probe(self, candidates: Candidates) -> list[ProbeResult]:
        """Return the results of the attempts to and from the new hosts."""
        probers = {
            facts.name: Prober(
                parse_ssh_destination(facts.name),
                facts.probe_python,
                self.new_ports.get(facts.name, ()),
                candidates[facts.name],
            )
            for facts in self.hosts
            if facts.probe_python
        }
        if self.cluster.nodes and len(self.new_ports) == len(self.hosts):
            probers |= self._find_manager_prober()
        results = probe_reachability(probers, list(self._list_targets(candidates)))
        return [result for result in results if result.source in self.new_ports or result.target.host in self.new_ports]

    def _list_errors(self, chosen: Mapping[str, str], results: Sequence[ProbeResult]) -> Iterator[Finding]:
        selected = list(address_choice.select_results(chosen, results))
        for name, address in chosen.items():
            if name in self.new_ports:
                alternative = "select a network with --advertise-addr"
            elif len(self.cluster.nodes) == 1:
                alternative = "change its address: list it among the hosts, and pass --advertise-addr HOST=ADDRESS"
            elif not addresses.is_public(address):
                alternative = "connect the new hosts to the cluster's private network"
            else:
                alternative = ""
            yield from addresses.describe_failures(name, selected, alternative)

    def _find_manager_prober(self) -> dict[str, Prober]:
        """Return a manager from which to probe the new hosts. Without SSH access to one, only the overlay test covers this direction."""
        recorded = (node.ssh_address for node in self.cluster.nodes if node.is_reachable_manager and node.ssh_address)
        with suppress(CliError):
            destination = self.manager_login or parse_ssh_destination(next(recorded, ""))
            run_over_ssh(destination, ["python3", "--version"])
            return {str(destination): Prober(destination, "python3")}
        return {}

    def _warn_about_ipv4_networks(self, current: Mapping[str, str]) -> Iterator[Finding]:
        if not current or any(map(addresses.is_ipv6, current.values())):
            return
        for facts in self.hosts:
            if facts.name in self.new_ports and addresses.depends_on_ipv6(facts):
                text = (
                    "has no public IPv4 address, but the cluster was set up with IPv4: its published ports and its containers' "
                    "outbound connections need networks that were created with --ipv6"
                )
                yield Finding(facts.name, text, WARNING)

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


def _find_change(current: Mapping[str, str], chosen: Mapping[str, str]) -> AddressChange | None:
    changes = (AddressChange(name, old, chosen[name]) for name, old in current.items() if chosen[name] != old)
    return next(changes, None)


def _no_address_error(facts: HostFacts, selector: str) -> Finding:
    if facts.daemon and addresses.list_candidates(facts, selector):
        text = (
            f"advertises {facts.daemon.address}, which does not match --advertise-addr {selector}, and only a cluster's sole "
            "node can change its address: omit the option, or remove the node and add it again"
        )
    elif selector:
        text = f"has no address that matches --advertise-addr {selector}: check `ip address` on it"
    else:
        text = "has no address that other nodes could use: check `ip address` on it"
    return Finding(facts.name, text)


def _no_common_family_error(candidates: Candidates) -> Finding:
    only_ipv4 = [name for name, options in candidates.items() if not any(map(addresses.is_ipv6, options))]
    only_ipv6 = [name for name, options in candidates.items() if all(map(addresses.is_ipv6, options))]
    text = (
        f"all nodes need the same IP version, but {', '.join(only_ipv4)} can use only IPv4 and {', '.join(only_ipv6)} only "
        "IPv6: give the new hosts an address of the other version, for example in a private network or a VPN"
    )
    return Finding("", text)
