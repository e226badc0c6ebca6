"""Inspects and checks hosts without changing them, and returns the plan for making them nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.ssh import SshDestination, parse_ssh_destination
from cli.provision import addresses, checks, plan
from cli.provision.addresses import ProbeResult, ProbeTarget
from cli.provision.facts import HostFacts, Port, gather_facts
from cli.provision.findings import NOTHING_CHANGED, WARNING, Finding, raise_errors
from cli.provision.nodes import ClusterFacts, gather_cluster_facts
from cli.provision.plan import HostPlan
from cli.provision.progress import map_concurrently
from cli.provision.reachability import Prober, probe_reachability
from cli.provision.remote import RemoteHost, log_in, run_over_ssh


@dataclass(frozen=True, kw_only=True)
class JoinRequest:
    """Describes which hosts to make nodes. They join the cluster of `manager`, or else a new cluster named `cluster_name`."""

    destinations: Sequence[SshDestination]
    release: str
    cluster_name: str = ""
    manager: DaemonClient | None = None
    manager_login: SshDestination | None = None  # if `manager` is reached over SSH
    manager_count: int | None = None
    address_selectors: Mapping[str, str] = field(default_factory=dict)  # by host name; see addresses.list_candidates


@dataclass(frozen=True)
class Survey:
    hosts: Mapping[str, RemoteHost]
    plans: Sequence[HostPlan]
    warnings: Sequence[Finding]


def inspect_hosts(
    destinations: Sequence[SshDestination],
) -> tuple[dict[str, RemoteHost], list[HostFacts], list[Finding]]:
    """Log in to the hosts and gather their facts. The findings are errors for the hosts where that failed."""

    def try_gather(host: RemoteHost) -> HostFacts | Finding:
        try:
            return gather_facts(host)
        except CliError as error:
            return Finding(host.name, f"cannot inspect the host: {error.message}")

    hosts, findings = log_in(destinations)
    results = map_concurrently(try_gather, hosts)
    findings += [result for result in results if isinstance(result, Finding)]
    return {host.name: host for host in hosts}, [r for r in results if isinstance(r, HostFacts)], findings


def survey_hosts(request: JoinRequest, outcome: str = NOTHING_CHANGED) -> Survey:
    """Return the plan, or raise one CliError that lists the problems, followed by `outcome`."""
    hosts, all_facts, findings = inspect_hosts(request.destinations)
    findings += [f for facts in all_facts if not facts.is_in_cluster for f in checks.check_system(facts)]
    findings += checks.check_duplicates(all_facts)
    if len(all_facts) < len(request.destinations):
        raise_errors(findings, outcome)

    cluster = gather_cluster_facts(request.manager) if request.manager else _find_own_cluster(request, hosts, all_facts)
    first_node = "" if cluster.nodes else all_facts[0].name
    managers = plan.choose_managers(all_facts, cluster, request.manager_count)
    ports = {f.name: plan.required_ports(f.name in managers, cluster) for f in all_facts if not f.is_in_cluster}
    for facts in all_facts:
        findings += plan.check_membership(facts, cluster, is_first_node=facts.name == first_node)
        findings += checks.check_ports(facts, ports.get(facts.name, ()))
    findings += checks.check_clocks(all_facts, cluster.clock_offset)
    raise_errors(findings, outcome)

    chosen, network_findings = _choose_addresses(request, hosts, all_facts, cluster, ports)
    raise_errors(network_findings, outcome)
    plans = []
    for facts in all_facts:
        is_manager, is_first_node = facts.name in managers, facts.name == first_node
        steps = plan.plan_steps(facts, cluster, request.release, is_manager=is_manager, is_first_node=is_first_node)
        plans.append(HostPlan(facts, is_manager, chosen[facts.name], tuple(steps)))
    return Survey(hosts, plans, [*findings, *network_findings, *plan.check_cluster(plans, cluster)])


def _find_own_cluster(
    request: JoinRequest, hosts: Mapping[str, RemoteHost], all_facts: Sequence[HostFacts]
) -> ClusterFacts:
    """Return the cluster that an earlier run of the same `cluster create` started on the first host, or an empty one."""
    first = all_facts[0]
    if first.daemon and first.daemon.cluster_labels.get(plan.CLUSTER_NAME_LABEL) == request.cluster_name:
        cluster = gather_cluster_facts(hosts[first.name].daemon)
        if plan.is_resumable(all_facts, cluster):
            return cluster
    return ClusterFacts()


def _choose_addresses(
    request: JoinRequest,
    hosts: Mapping[str, RemoteHost],
    all_facts: Sequence[HostFacts],
    cluster: ClusterFacts,
    ports: Mapping[str, Sequence[Port]],
) -> tuple[dict[str, str], list[Finding]]:
    """Return each host's address, and what is wrong with the network. `ports` has an entry for each host that is not a node yet."""
    names = {facts.node_id: facts.name for facts in all_facts}
    node_targets = [
        t for node in cluster.nodes for t in addresses.list_node_targets(node, names.get(node.id, node.hostname))
    ]
    candidates = addresses.keep_common_family(
        {f.name: addresses.list_candidates(f, request.address_selectors.get(f.name, "")) for f in all_facts},
        [target.address for target in node_targets],
    )
    if errors := [*_check_candidates(candidates, request.address_selectors)]:
        return {}, errors

    probers = {
        f.name: Prober(hosts[f.name].destination, f.probe_python, ports.get(f.name, ()))
        for f in all_facts
        if f.probe_python
    }
    findings = [
        Finding(facts.name, "has no Python yet, so its network is tested after Python is installed", WARNING)
        for facts in all_facts
        if not facts.probe_python
    ]
    results: list[ProbeResult] = []
    if ports and len(all_facts) + len(cluster.nodes) > 1:
        if cluster.nodes and len(ports) == len(all_facts):
            probers |= _find_manager_prober(request, cluster)
        new_targets = [ProbeTarget(name, a, port) for name in ports for a in candidates[name] for port in ports[name]]
        results = probe_reachability(probers, [*node_targets, *new_targets])

    chosen = {name: options[0] for name, options in candidates.items()}
    for name in ports:
        chosen[name], errors = addresses.choose_address(name, candidates[name], results)
        findings += errors
    for name in dict.fromkeys(target.host for target in node_targets):
        findings += addresses.describe_failures(name, [r for r in results if r.target.is_served and r.source in ports])
    if len(all_facts) + len(cluster.nodes) > 1 and any(addresses.is_public(chosen[name]) for name in ports):
        text = (
            f"the nodes use public addresses, and overlay traffic is not authenticated: allow {cluster.data_path_port}/udp "
            "only between the nodes"
        )
        findings.append(Finding("", text, WARNING))
    return chosen, findings


def _check_candidates(candidates: Mapping[str, Sequence[str]], selectors: Mapping[str, str]) -> Iterator[Finding]:
    for name in (name for name, options in candidates.items() if not options):
        wanted = f"matches --advertise-addr {selectors[name]} and " if selectors.get(name) else ""
        yield Finding(
            name, f"has no address that {wanted}has the IP version of the other nodes: check `ip address` on it"
        )


def _find_manager_prober(request: JoinRequest, cluster: ClusterFacts) -> dict[str, Prober]:
    """Return a manager from which to probe the new hosts. Without SSH access to one, only the overlay test covers this direction."""
    recorded = (node.ssh_address for node in cluster.nodes if node.is_reachable_manager and node.ssh_address)
    with suppress(CliError):
        destination = request.manager_login or parse_ssh_destination(next(recorded, ""))
        run_over_ssh(destination, ["python3", "--version"])
        return {str(destination): Prober(destination, "python3")}
    return {}
