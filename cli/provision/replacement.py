"""Replaces the node of a host that was reinstalled. The old node is deleted last, so that a repeated command finds it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.provision.facts import HostFacts
from cli.provision.findings import WARNING, Finding
from cli.provision.nodes import ClusterNode, update_node
from cli.provision.progress import Report, commit_change
from cli.provision.removal import NodeRemoval, fetch_node_data, remove_node
from common.text.addresses import split_address


def find_former_nodes(hosts: Sequence[HostFacts], nodes: Sequence[ClusterNode]) -> dict[str, ClusterNode]:
    """Return, by host name, the node that each host was before it lost its identity."""
    listed = {facts.node_id for facts in hosts}
    candidates = [node for node in nodes if node.version and node.id not in listed]
    former = {}
    for facts in hosts:
        if node := next((node for node in candidates if _was_node(facts, node)), None):
            former[facts.name] = node
            candidates.remove(node)
    return former


def _was_node(facts: HostFacts, node: ClusterNode) -> bool:
    """Require two of three signs: hostnames, SSH aliases and addresses behind NAT can each be shared by different servers."""
    address = split_address(node.peer_address or node.manager_address).host
    is_dialed = address in facts.dialed_addresses
    has_address = is_dialed or any(address == own for _, own in facts.interface_addresses)
    has_login = is_dialed or node.ssh_address == facts.name
    if node.is_ready:
        return has_address and has_login
    return sum((has_address, has_login, node.hostname == facts.hostname)) >= 2


def check_replacements(manager: DaemonClient, former: Mapping[str, ClusterNode]) -> Iterator[Finding]:
    """Refuse to delete a node that is up, or whose volumes would then start empty."""
    for name, node in former.items():
        if node.is_ready:
            yield Finding(
                name,
                f"has the address of node {node.hostname}: if it was reinstalled, try again when `shoal node ls` shows that node as Down",
            )
        elif volumes := fetch_node_data(manager, node.id, images=False).warnings:
            details = "".join(f"\n    {text}" for text in volumes)
            yield Finding(
                name,
                f"was node {node.hostname}, which services still need:{details}\n  Restore that data on another node or wait for "
                f"its failover. If it is lost for good, record that with `shoal cluster remove --force {name}`.",
            )
        else:
            yield from (Finding(name, text, WARNING) for text in fetch_node_data(manager, node.id).warnings)


def replace_node(manager: DaemonClient, node_id: str, former: ClusterNode, report: Report) -> None:
    """Give a node the labels and the availability of its predecessor, and delete that."""
    report("replacing its former node")
    old_spec = manager.get(object_path("nodes", former.id))["Spec"]
    new_spec = manager.get(object_path("nodes", node_id))["Spec"]
    labels = (old_spec.get("Labels") or {}) | (new_spec.get("Labels") or {})
    commit_change(lambda: update_node(manager, node_id, labels=labels, Availability=former.availability), report)
    remove_node(manager, None, NodeRemoval(former.hostname, former, must_leave=False), report)
