"""Chooses the address at which the other nodes reach each host. All functions are pure.

A host's candidates are the addresses of its interfaces and, for hosts behind 1:1 NAT, the address that ssh dialed. The first candidate
that every other host reaches wins. Private addresses come first, because overlay traffic is not encrypted by default.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from cli.api.ssh import SshDestination
from cli.provision.facts import HostFacts, Port
from cli.provision.findings import Finding
from cli.provision.nodes import ClusterNode

_CONTAINER_INTERFACES = ("shoal", "docker", "br-", "veth", "virbr", "podman", "cni", "lxc", "lxd")  # name prefixes


class ProbeTarget(NamedTuple):
    """Names a port at one address of a host. If it `is_served`, shoald already listens there."""

    host: str
    address: str
    port: Port
    is_served: bool = False


class ProbeResult(NamedTuple):
    source: str
    target: ProbeTarget
    failure: str = ""


def parse_address_selectors(options: Sequence[str], destinations: Sequence[SshDestination]) -> dict[str, str]:
    """Parse the values of --advertise-addr into a selector for each host. HOST=VALUE overrides a plain VALUE. Raises ValueError."""
    selectors: dict[str, str] = {}
    for option in sorted(options, key=lambda option: "=" in option):
        host, _, selector = option.rpartition("=")
        matches = [str(destination) for destination in destinations if host in ("", destination.host, str(destination))]
        if not matches:
            raise ValueError(f"invalid --advertise-addr {option}: {host} is not one of the hosts")
        if len(matches) > 1 and _is_usable(selector):
            raise ValueError(
                f"invalid --advertise-addr {option}: an address belongs to one host, so use HOST={selector}"
            )
        selectors |= dict.fromkeys(matches, selector)
    return selectors


def list_candidates(facts: HostFacts, selector: str = "") -> list[str]:
    """Return the addresses that the host could advertise, starting with those that SSH used.

    `selector` restricts them to an interface or a subnet, or is itself the address.
    """
    if facts.daemon and facts.daemon.address:
        return [facts.daemon.address]
    if _is_usable(selector):
        return [selector]
    if named := [address for interface, address in facts.interface_addresses if interface == selector]:
        return named
    own = [address for name, address in facts.interface_addresses if not name.startswith(_CONTAINER_INTERFACES)]
    candidates = filter(_is_usable, dict.fromkeys([facts.server_address, *facts.dialed_addresses, *own]))
    return [address for address in candidates if not selector or _is_in_subnet(address, selector)]


def keep_common_family(candidates: Mapping[str, Sequence[str]], node_addresses: Sequence[str]) -> dict[str, list[str]]:
    """Keep only IPv4 addresses if all hosts and nodes have one, and otherwise only IPv6: a tunnel cannot connect the two."""
    groups = [*filter(None, candidates.values()), *([address] for address in node_addresses)]
    use_ipv6 = not all(any(":" not in address for address in group) for group in groups)
    return {name: [a for a in addresses if (":" in a) == use_ipv6] for name, addresses in candidates.items()}


def list_node_targets(node: ClusterNode, name: str) -> Iterator[ProbeTarget]:
    """Yield the TCP ports that a node already serves. Its UDP port belongs to the kernel, so only the overlay test covers that."""
    for endpoint in filter(None, (node.manager_address, node.peer_address) if node.is_ready else ()):
        address, _, port = endpoint.rpartition(":")
        yield ProbeTarget(name, address.strip("[]"), Port(int(port), "tcp"), is_served=True)


def choose_address(name: str, candidates: Sequence[str], results: Sequence[ProbeResult]) -> tuple[str, list[Finding]]:
    """Return the host's best address, and an error if not all other hosts reach it there."""
    tested = [result for result in results if result.target.host == name]
    if not tested:
        return candidates[0], []

    def results_at(address: str) -> list[ProbeResult]:
        return [result for result in tested if result.target.address == address]

    def rank(address: str) -> tuple[int, bool]:
        failures = sum(bool(result.failure) for result in results_at(address))
        return failures, not failures and is_public(address)

    best = min(candidates, key=rank)
    return best, describe_failures(name, results_at(best))


def describe_failures(name: str, results: Sequence[ProbeResult]) -> list[Finding]:
    """Return one error for the failed attempts to reach a host, or none if there were no failures."""
    failed = [result for result in results if result.target.host == name and result.failure]
    if not failed:
        return []
    sources = ", ".join(dict.fromkeys(result.source for result in failed))
    ports = ", ".join(dict.fromkeys(str(result.target.port) for result in failed))
    text = (
        f"{sources} cannot reach {ports} at {failed[0].target.address} ({failed[0].failure}): allow this traffic in the "
        "firewalls of the hosts and of the provider"
    )
    return [Finding(name, text if failed[0].target.is_served else f"{text}, or select a network with --advertise-addr")]


def is_public(address: str) -> bool:
    return _is_usable(address) and ip_address(address).is_global


def _is_usable(text: str) -> bool:
    try:
        address = ip_address(text)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_link_local or address.is_unspecified)


def _is_in_subnet(address: str, subnet: str) -> bool:
    try:
        return ip_address(address) in ip_network(subnet, strict=False)
    except ValueError:
        return False
