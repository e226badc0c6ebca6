"""Inspects and checks hosts without changing them, and returns the plan for making them nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.ssh import SshDestination
from cli.consent import NOTHING_CHANGED
from cli.provision import checks, plan
from cli.provision.address_change import AddressChange
from cli.provision.encryption import check_encryption
from cli.provision.facts import HostFacts, Port, gather_facts
from cli.provision.findings import WARNING, Finding, raise_errors
from cli.provision.firewall import FirewallPlan, plan_firewall
from cli.provision.network_survey import NetworkSurvey
from cli.provision.nodes import ClusterFacts, gather_cluster_facts
from cli.provision.plan import HostPlan
from cli.provision.progress import map_concurrently
from cli.provision.remote import RemoteHost, log_in
from cli.provision.replacement import check_replacements, find_former_nodes
from cli.provision.store import EtcdAccess, check_etcd_access, check_requested_store, fetch_etcd_access
from cli.provision.versions import check_cluster_release, check_downgrade
from cli.provision.volume_pool import check_volume_pools
from common.volume_pool import AUTO


@dataclass(frozen=True, kw_only=True)
class JoinRequest:
    """Describes which hosts to make nodes. They join the cluster of `manager`, or else a new cluster named `cluster_name`."""

    destinations: Sequence[SshDestination]
    release: str
    allow_downgrade: bool = False
    cluster_name: str = ""
    manager: DaemonClient | None = None
    manager_login: SshDestination | None = None  # if `manager` is reached over SSH
    manages_firewalls: bool = True
    volume_pool: str = AUTO
    is_development: bool = False
    etcd: EtcdAccess | None = None  # for a new cluster
    manager_count: int | None = None
    encryption: bool | None = None  # by default, a new cluster is encrypted and an existing one is unchanged
    address_selectors: Mapping[str, str] = field(default_factory=dict)  # by host name; see addresses.list_candidates


@dataclass(frozen=True)
class Survey:
    hosts: Mapping[str, RemoteHost]
    plans: Sequence[HostPlan]
    warnings: Sequence[Finding]
    cluster: ClusterFacts
    firewalls: Mapping[str, FirewallPlan]  # for the hosts that need a change
    has_provisional_addresses: bool  # the network checks must be repeated after the firewall changes
    address_change: AddressChange | None = None
    volume_pool: str = AUTO
    is_development: bool = False
    etcd: EtcdAccess | None = None


class HostInspection(NamedTuple):
    hosts: dict[str, RemoteHost]  # by name
    facts: list[HostFacts]
    errors: list[Finding]  # for the hosts that have no facts


def inspect_hosts(destinations: Sequence[SshDestination]) -> HostInspection:
    """Log in to the hosts and gather their facts."""

    def try_gather(host: RemoteHost) -> HostFacts | Finding:
        try:
            return gather_facts(host)
        except CliError as error:
            return Finding(host.name, f"cannot inspect the host: {error.message}")

    hosts, findings = log_in(destinations)
    results = map_concurrently(try_gather, hosts)
    findings += [result for result in results if isinstance(result, Finding)]
    all_facts = [result for result in results if isinstance(result, HostFacts)]
    return HostInspection({host.name: host for host in hosts}, all_facts, findings)


def survey_hosts(
    request: JoinRequest, outcome: str = NOTHING_CHANGED, inspection: HostInspection | None = None
) -> Survey:
    """Return the plan, or raise one CliError that lists the problems, followed by `outcome`."""
    hosts, all_facts, findings = inspection or inspect_hosts(request.destinations)
    findings += _check_systems(all_facts)
    if len(all_facts) < len(request.destinations):
        raise_errors(findings, outcome)

    cluster = gather_cluster_facts(request.manager) if request.manager else _find_own_cluster(request, hosts, all_facts)
    former = find_former_nodes(all_facts, cluster.nodes)
    if former:
        findings += check_replacements(request.manager or hosts[all_facts[0].name].daemon, former)
        cluster = replace(cluster, nodes=tuple(node for node in cluster.nodes if node not in former.values()))
    former_managers = [name for name, node in former.items() if node.role == "manager"]
    first_node = "" if cluster.nodes else all_facts[0].name
    managers = plan.choose_managers(all_facts, cluster, request.manager_count, former_managers)
    ports = {f.name: plan.required_ports(f.name in managers, cluster) for f in all_facts if not f.is_in_cluster}
    findings += _check_can_join(request, all_facts, cluster, ports, first_node)
    raise_errors(findings, outcome)

    network = NetworkSurvey(
        [*_inspect_only_node(request, cluster, all_facts), *all_facts], cluster, ports, request.manager_login
    )
    chosen, network_findings, address_change = network.choose_addresses(request.address_selectors)
    firewalls = _plan_firewalls(request, hosts, all_facts, cluster)
    is_provisional = bool(ports) and len(chosen) > 1 and any(firewall.commands for firewall in firewalls.values())
    if is_provisional:
        text = "the addresses may change, because the network is checked after the firewall rules are added"
        network_findings = [Finding("", text, WARNING)]
    raise_errors(network_findings, outcome)

    plans = []
    for facts in all_facts:
        is_manager = facts.name in managers
        is_first_node = facts.name == first_node
        steps = plan.plan_steps(
            facts,
            cluster,
            request.release,
            is_manager=is_manager,
            is_first_node=is_first_node,
            is_development=request.is_development,
        )
        plans.append(HostPlan(facts, is_manager, chosen[facts.name], tuple(steps), former.get(facts.name)))
    findings += _check_downgrades(request, plans)
    findings += check_volume_pools(hosts, plans, request.volume_pool)
    etcd, store_findings = _survey_store(request, hosts, plans, cluster)
    findings += store_findings
    raise_errors(findings, outcome)
    warnings = [*findings, *network_findings, *plan.check_cluster(plans, cluster, request.release)]
    return Survey(
        hosts,
        plans,
        warnings,
        cluster,
        firewalls,
        is_provisional,
        address_change,
        request.volume_pool,
        request.is_development,
        etcd,
    )


def _survey_store(
    request: JoinRequest, hosts: Mapping[str, RemoteHost], plans: Sequence[HostPlan], cluster: ClusterFacts
) -> tuple[EtcdAccess | None, list[Finding]]:
    """Return what new managers need if the cluster uses etcd, and what keeps them from using it."""
    etcd = request.etcd
    findings: list[Finding] = []
    if cluster.nodes:
        manager = request.manager or hosts[plans[0].facts.name].daemon
        if etcd:
            findings += check_requested_store(manager, etcd)
        elif any(plan.Step.PROMOTE in host.steps for host in plans):
            etcd = fetch_etcd_access(manager)
    if etcd:
        findings += check_etcd_access(hosts, plans, etcd)
    return etcd, findings


def _check_systems(all_facts: Sequence[HostFacts]) -> Iterator[Finding]:
    for facts in all_facts:
        if not facts.is_in_cluster:
            yield from checks.check_system(facts, can_add_archive=True)
            yield from checks.check_running_release(facts)
    yield from checks.check_duplicates(all_facts)


def _check_can_join(
    request: JoinRequest,
    all_facts: Sequence[HostFacts],
    cluster: ClusterFacts,
    ports: Mapping[str, Sequence[Port]],
    first_node: str,
) -> Iterator[Finding]:
    for facts in all_facts:
        yield from plan.check_membership(facts, cluster, is_first_node=facts.name == first_node)
        if not request.is_development:
            yield from checks.check_ports(facts, ports.get(facts.name, ()))
    if not all(facts.is_in_cluster for facts in all_facts):
        yield from check_cluster_release(cluster)
    yield from check_encryption(all_facts, cluster, request.encryption)
    yield from checks.check_clocks(all_facts, cluster.clock_offset)


def _check_downgrades(request: JoinRequest, plans: Sequence[HostPlan]) -> Iterator[Finding]:
    for host in plans:
        if plan.Step.ACTIVATE in host.steps:
            installed = host.facts.current_release
            yield from check_downgrade(host.facts.name, installed, request.release, is_allowed=request.allow_downgrade)


def _inspect_only_node(request: JoinRequest, cluster: ClusterFacts, listed: Sequence[HostFacts]) -> list[HostFacts]:
    """Return the facts of a cluster's only node, so that its address can be chosen again. Without a root login, it keeps it."""
    if len(cluster.nodes) != 1 or request.manager_login is None or any(facts.is_in_cluster for facts in listed):
        return []
    _, found, _ = inspect_hosts([request.manager_login])
    return found


def _plan_firewalls(
    request: JoinRequest, hosts: Mapping[str, RemoteHost], all_facts: Sequence[HostFacts], cluster: ClusterFacts
) -> dict[str, FirewallPlan]:
    if not request.manages_firewalls or request.is_development:
        return {}
    # Any node may be promoted later, and any cluster may switch to encryption.
    ports = plan.required_ports(True, replace(cluster, is_encrypted=True))
    plans = map_concurrently(lambda facts: plan_firewall(hosts[facts.name], facts, ports, request.release), all_facts)
    return {facts.name: each for facts, each in zip(all_facts, plans, strict=True) if each}


def _find_own_cluster(
    request: JoinRequest, hosts: Mapping[str, RemoteHost], all_facts: Sequence[HostFacts]
) -> ClusterFacts:
    """Return the cluster that an earlier run of the same `cluster create` started on the first host, or an empty one."""
    first = all_facts[0]
    if first.daemon and first.daemon.cluster_labels.get(plan.CLUSTER_NAME_LABEL) == request.cluster_name:
        cluster = gather_cluster_facts(hosts[first.name].daemon)
        if plan.is_resumable(all_facts, cluster):
            return cluster
    return ClusterFacts(is_encrypted=request.encryption is not False and not request.is_development)
