"""Finds the existing workers that `cluster add` promotes, so that a cluster that grows one server at a time gets three managers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cli.api.ssh import SshDestination
from cli.provision.facts import HostFacts
from cli.provision.nodes import ClusterNode
from cli.provision.plan import DEFAULT_MANAGERS
from cli.provision.replacement import find_former_nodes
from cli.provision.survey import HostInspection, inspect_hosts


def choose_workers_to_promote(
    hosts: Sequence[HostFacts], nodes: Sequence[ClusterNode], requested: int | None
) -> list[ClusterNode]:
    """Return the unlisted workers that are needed to reach the number of managers, or none if it cannot be reached.

    Without a request, this happens only when the cluster grows to three nodes: a larger one has its roles by choice.
    """
    former = find_former_nodes(hosts, nodes)
    listed = {facts.node_id for facts in hosts} | {node.id for node in former.values()}
    unlisted = [node for node in nodes if node.version and node.id not in listed]
    if requested is None and (former or len(unlisted) >= DEFAULT_MANAGERS):
        return []

    missing = (requested or DEFAULT_MANAGERS) - len(hosts) - sum(node.role == "manager" for node in unlisted)
    workers = [node for node in unlisted if node.role == "worker" and node.is_ready and node.availability == "active"]
    workers.sort(key=lambda node: node.hostname)
    return workers[:missing] if 0 < missing <= len(workers) else []


def include_workers(
    inspection: HostInspection, workers: Sequence[ClusterNode], logins: Mapping[str, SshDestination]
) -> HostInspection:
    """Add the workers' hosts as if the user had listed them, provided that all can be reached."""
    added = inspect_hosts([logins[node.id] for node in workers if node.id in logins])
    if {facts.node_id for facts in added.facts if facts.daemon} != {node.id for node in workers}:
        return inspection
    return inspection._replace(hosts=inspection.hosts | added.hosts, facts=[*inspection.facts, *added.facts])
