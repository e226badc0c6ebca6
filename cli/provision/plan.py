"""Decides each host's role and the steps that it still needs. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from cli.api.errors import CliError
from cli.provision.bundle import release_version
from cli.provision.checks import python_packages
from cli.provision.encryption import WIREGUARD_PORT
from cli.provision.facts import HostFacts, Port
from cli.provision.findings import WARNING, Finding
from cli.provision.nodes import ClusterFacts

CLUSTER_NAME_LABEL = "shoal.cluster-name"  # on the cluster: marks it as the result of `cluster create`
_DEFAULT_MANAGERS = 3
_MANAGER_PORT, _PEER_PORT = Port(2377, "tcp"), Port(7946, "tcp")


class Step(Enum):
    INSTALL_PYTHON = auto()
    STAGE = auto()
    ACTIVATE = auto()
    GRANT_ACCESS = auto()
    INIT = auto()
    JOIN = auto()
    PROMOTE = auto()


@dataclass(frozen=True)
class HostPlan:
    facts: HostFacts
    is_manager: bool
    address: str  # advertised to the other nodes
    steps: tuple[Step, ...]


def choose_managers(hosts: Sequence[HostFacts], cluster: ClusterFacts, requested: int | None) -> set[str]:
    """Return the names of the hosts that are or become managers, so that the cluster has `requested` managers in total.

    By default it gets three if these hosts suffice, because two managers tolerate no more failures than one. No manager is demoted.
    Raises CliError if the request cannot be met.
    """
    manager_ids = {node.id for node in cluster.nodes if node.role == "manager"}
    managers = [facts.name for facts in hosts if facts.node_id in manager_ids] if cluster.nodes else [hosts[0].name]
    others = [facts.name for facts in hosts if facts.name not in managers]
    existing = len(manager_ids) or 1
    if requested is not None and not existing <= requested <= existing + len(others):
        raise CliError(
            f"invalid --managers {requested}: with these hosts, the cluster can have {existing} to {existing + len(others)} managers"
        )
    missing = max((requested or _DEFAULT_MANAGERS) - existing, 0)
    return {*managers, *(others[:missing] if missing <= len(others) else ())}


def required_ports(is_manager: bool, cluster: ClusterFacts) -> list[Port]:
    ports = [_MANAGER_PORT] if is_manager else []
    ports += [_PEER_PORT, Port(cluster.data_path_port, "udp")]
    if cluster.is_encrypted:
        ports.append(WIREGUARD_PORT)
    return ports


def check_membership(facts: HostFacts, cluster: ClusterFacts, *, is_first_node: bool) -> Iterator[Finding]:
    """Check that the host is a node of this cluster already, or can become one without losing anything."""
    leave = f"`ssh {facts.name} shoal swarm leave --force`" if ":" not in facts.name else "`shoal swarm leave --force`"
    if facts.daemon is None:
        if facts.has_cluster_identity:
            yield Finding(
                facts.name,
                "belongs to a cluster, but its shoald does not respond: start it with `systemctl start shoald`, or delete "
                "/var/lib/shoal to discard its data",
            )
    elif facts.daemon.is_locked:
        yield Finding(facts.name, "is a locked manager: run `shoal swarm unlock` on it")
    elif facts.is_in_cluster and not cluster.find_node(facts.node_id):
        yield Finding(
            facts.name,
            "is already in another cluster: to extend that cluster, use `shoal cluster add`; to reuse the host, run "
            f"`shoal cluster remove` in that cluster, or {leave}",
        )
    elif facts.daemon.object_kinds and not is_first_node:
        keep = "" if cluster.nodes else "list it first to keep them, or "
        kinds = " and ".join(facts.daemon.object_kinds)
        yield Finding(
            facts.name, f"has {kinds} of its own, which joining would delete: {keep}discard them with {leave}"
        )


def is_resumable(hosts: Sequence[HostFacts], cluster: ClusterFacts) -> bool:
    """Return whether `cluster create` may continue with this cluster. It must not add hosts to one that has other nodes."""
    listed = {facts.node_id for facts in hosts}
    has_other_nodes = any(node.version and node.id not in listed for node in cluster.nodes)
    return not has_other_nodes or all(cluster.find_node(facts.node_id) for facts in hosts)


def check_cluster(hosts: Sequence[HostPlan], cluster: ClusterFacts, release: str) -> Iterator[Finding]:
    """Warn about the cluster that results from the plan."""
    version = release_version(release)
    if versions := sorted({node.version for node in cluster.nodes} - {"", version}):
        text = f"the cluster runs Shoal {', '.join(versions)}, but new nodes get {version}: only adjacent releases interoperate"
        yield Finding("", text, WARNING)
    nodes = sum(bool(node.version) for node in cluster.nodes) + _count(hosts, Step.INIT, Step.JOIN)
    managers = sum(node.role == "manager" for node in cluster.nodes) + _count(hosts, Step.INIT, Step.PROMOTE)
    if managers < _DEFAULT_MANAGERS <= nodes:
        text = "the cluster cannot be changed while a manager is down: for failover, use `shoal node promote` to have three"
        yield Finding("", text, WARNING)


def _count(hosts: Sequence[HostPlan], *steps: Step) -> int:
    return sum(step in steps for host in hosts for step in host.steps)


def plan_steps(
    facts: HostFacts, cluster: ClusterFacts, release: str, *, is_manager: bool, is_first_node: bool
) -> Iterator[Step]:
    """Yield the steps that the host still needs. A node keeps its release: only `cluster upgrade` restarts nodes safely."""
    node = cluster.find_node(facts.node_id)
    if node is None:
        if release not in facts.releases:
            yield from [Step.INSTALL_PYTHON, Step.STAGE] if python_packages(facts) else [Step.STAGE]
        if facts.current_release != release or facts.daemon is None:
            yield Step.ACTIVATE
    if not facts.can_use_socket:
        yield Step.GRANT_ACCESS
    if node is None:
        yield Step.INIT if is_first_node else Step.JOIN
    if is_manager and not is_first_node and not (node and node.role == "manager"):
        yield Step.PROMOTE


def describe_steps(plan: HostPlan) -> str:
    steps, actions = plan.steps, []
    if Step.ACTIVATE in steps:
        is_replacement = plan.facts.shoald and Step.STAGE in steps
        actions.append("replace Shoal" if is_replacement else "install" if Step.STAGE in steps else "start Shoal")
    if Step.GRANT_ACCESS in steps:
        actions.append("add user to group shoal")
    for step, text in ((Step.INIT, "create cluster"), (Step.JOIN, "join"), (Step.PROMOTE, "promote")):
        if step in steps:
            actions.append(text)
            break
    return ", ".join(actions) or "none"
