"""Removes hosts from a cluster: drain, demote, leave, and delete the node.

The node is deleted last, and its label records the SSH address, so a repeated command finds it even after the host has left.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.provision.facts import HostFacts
from cli.provision.findings import ERROR, WARNING, Finding
from cli.provision.nodes import SSH_ADDRESS_LABEL, ClusterNode, fetch_node, update_node
from cli.provision.progress import Report, wait_until
from cli.provision.remote import RemoteHost

_NODE_DATA_PATH = "shoal/v1/cluster/node-data"
_VOLUMES_PATH = "/shoal/v1/cluster/volumes"
_STOPPED_STATES = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")


@dataclass(frozen=True)
class NodeRemoval:
    """Describes the removal of one node. `must_leave` is false if the host has left already, or is unreachable."""

    name: str  # the SSH address
    node: ClusterNode
    must_leave: bool

    def describe_steps(self) -> str:
        steps = {
            "drain": self.node.is_ready,
            "demote": self.node.role == "manager",
            "leave": self.must_leave,
            "delete node": True,
        }
        return ", ".join(step for step, is_needed in steps.items() if is_needed)


def plan_removals(
    names: Sequence[str], all_facts: Sequence[HostFacts], nodes: Sequence[ClusterNode]
) -> tuple[list[NodeRemoval], list[Finding]]:
    """Match hosts with nodes. A host that has no facts, or is not a member, can only match by its recorded SSH address."""
    removals: dict[str, NodeRemoval] = {}
    findings = []
    for name in names:
        facts = next((facts for facts in all_facts if facts.name == name), None)
        own = next((node for node in nodes if facts and node.id == facts.node_id), None)
        recorded = [
            node for node in nodes if node.ssh_address == name and (not facts or node.hostname == facts.hostname)
        ]
        if own:
            removals[own.id] = NodeRemoval(name, own, must_leave=True)
        elif facts and facts.is_in_cluster and facts.daemon:
            findings.append(Finding(name, "is in another cluster: select that cluster with --context"))
        elif facts and facts.is_in_cluster:
            findings.append(Finding(name, "its shoald does not respond: start it with `systemctl start shoald`"))
        elif recorded:
            removals |= {node.id: NodeRemoval(name, node, must_leave=False) for node in recorded}
        else:
            findings.append(Finding(name, "is not a node of this cluster", WARNING if facts else ERROR))
    return sorted(removals.values(), key=lambda removal: removal.node.is_ready), findings


def check_quorum(removals: Sequence[NodeRemoval], nodes: Sequence[ClusterNode]) -> Iterator[Finding]:
    removed = {removal.node.id for removal in removals}
    if not any(removal.node.role == "manager" for removal in removals):
        return
    remaining = [node for node in nodes if node.role == "manager" and node.id not in removed]
    reachable = sum(node.is_reachable_manager for node in remaining)
    if not remaining:
        yield Finding("", "no manager would remain: promote another node first with `shoal node promote`")
    elif reachable <= len(remaining) // 2:
        text = f"only {reachable} of the remaining {len(remaining)} managers would be reachable: restore or remove the others first"
        yield Finding("", text)
    elif len(remaining) == 2:
        yield Finding("", "two managers remain, and both must be running: add or promote a third", WARNING)


def check_node_data(manager: DaemonClient, removal: NodeRemoval, *, force: bool) -> Iterator[Finding]:
    """Report the data that only this node has. With `force`, the findings are warnings."""
    for text in manager.get(object_path(_NODE_DATA_PATH, removal.node.id))["Warnings"]:
        yield Finding(removal.name, text, WARNING if force else ERROR)


def drain_node(manager: DaemonClient, removal: NodeRemoval, report: Report) -> None:
    """Wait until the node's tasks have stopped and its volumes have moved. This has no time limit, because volumes can be large."""
    node_id = removal.node.id

    def has_tasks() -> bool:
        tasks = manager.get("/tasks", filters={"node": [node_id]})
        return any(task["Status"]["State"] not in _STOPPED_STATES for task in tasks)

    def is_sending_volumes() -> bool:
        """The final sync of a move starts after the tasks have stopped."""
        return any(
            volume["Moving"] and volume["Home"] == removal.node.hostname for volume in manager.get(_VOLUMES_PATH)
        )

    def is_drained() -> bool:
        return not fetch_node(manager, node_id).is_ready or not (has_tasks() or is_sending_volumes())

    update_node(manager, node_id, labels={SSH_ADDRESS_LABEL: removal.name}, Availability="drain")
    wait_until(is_drained, "tasks and their volumes to move to other nodes", report, timeout=float("inf"))
    report("drained")


def remove_node(manager: DaemonClient, host: RemoteHost | None, removal: NodeRemoval, report: Report) -> None:
    node_id = removal.node.id
    update_node(manager, node_id, Role="worker")
    if removal.node.manager_address:
        wait_until(lambda: not fetch_node(manager, node_id).manager_address, "the manager to leave the quorum", report)
    if host and removal.must_leave:
        report("leaving the cluster")
        host.run("leave")
    wait_until(lambda: fetch_node(manager, node_id), "the managers to respond", report)
    manager.delete(object_path("nodes", node_id), force=True)
