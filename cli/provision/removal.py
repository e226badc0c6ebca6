"""Removes hosts from a cluster: drain, wait for registry blobs and backups, demote, leave, and delete the node.

The node is deleted last, and its label records the SSH address, so a repeated command finds it even after the host has left.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.ssh import SshDestination
from cli.api.urls import object_path
from cli.escape import escape_control_chars
from cli.provision.facts import HostFacts
from cli.provision.findings import ERROR, WARNING, Finding
from cli.provision.nodes import ClusterNode, delete_node, fetch_node, list_nodes, update_node
from cli.provision.plan import describe_foreign_node
from cli.provision.progress import Report, commit_change, wait_until
from cli.provision.remote import RemoteHost
from common.protocol.node_access import SSH_ADDRESS_LABEL

if TYPE_CHECKING:
    from common.responses.nodes import ImageWaitJson, NodeDataJson
    from common.responses.volumes import ClusterVolumeJson

_NODE_DATA_PATH = "shoal/v1/cluster/node-data"
_VOLUMES_PATH = "/shoal/v1/cluster/volumes"
PULL_FAILURE_TIMEOUT = 35.0  # seconds for which a pull may keep failing; a node tries five times
_STOPPED_STATES = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")


@dataclass(frozen=True)
class NodeRemoval:
    """Describes the removal of one node. `must_leave` is false if the host has left already, or is unreachable."""

    name: str  # the SSH address
    node: ClusterNode
    must_leave: bool

    def describe_steps(self, *, is_dissolving: bool) -> str:
        steps = {
            "drain": self.node.is_ready and not is_dissolving,
            "demote": self.node.role == "manager",
            "leave": self.must_leave,
            "delete node": True,
        }
        return ", ".join(step for step, is_needed in steps.items() if is_needed)


class NodeData(NamedTuple):
    """Describes what only one node has."""

    warnings: list[str]
    unique_blobs: int
    syncing_targets: list[str]
    moving_volumes: list[str]
    image_waits: list[ImageWaitJson]
    drain_stops: list[str]


def plan_removals(
    names: Sequence[str],
    all_facts: Sequence[HostFacts],
    nodes: Sequence[ClusterNode],
    logins: Mapping[str, SshDestination],
) -> list[NodeRemoval]:
    """Match hosts with nodes. A host that has no facts, or is not a member, can only match by its SSH address."""
    removals: dict[str, NodeRemoval] = {}
    for name in names:
        facts = next((facts for facts in all_facts if facts.name == name), None)
        for node in nodes:
            if facts and node.id == facts.node_id:
                removals[node.id] = NodeRemoval(name, node, must_leave=facts.daemon is not None)
            elif name in (node.ssh_address, str(logins.get(node.id, ""))) and _may_have_been(facts, node):
                removals.setdefault(node.id, NodeRemoval(name, node, must_leave=False))
    return sorted(removals.values(), key=lambda removal: removal.node.is_ready)


def _may_have_been(facts: HostFacts | None, node: ClusterNode) -> bool:
    return facts is None or (not facts.is_in_cluster and (node.hostname == facts.hostname or not node.is_ready))


def check_host(facts: HostFacts, cluster_id: str, *, is_node: bool, force: bool) -> Iterator[Finding]:
    """Check a host that accepted the login."""
    if not facts.is_in_cluster:
        if not is_node:
            yield Finding(facts.name, "is not a node of this cluster", WARNING)
    elif facts.daemon is None and (is_node or facts.cluster_id == cluster_id):
        if force:
            yield Finding(
                facts.name, "its shoald does not respond, so only --uninstall can stop its containers", WARNING
            )
        else:
            text = f"its shoald does not respond: repair it with `shoal cluster add {facts.name}` so that its data can move"
            yield Finding(facts.name, f"{text}, or pass --force")
    elif not is_node:
        yield Finding(facts.name, describe_foreign_node(facts, cluster_id))


def check_quorum(removals: Sequence[NodeRemoval], nodes: Sequence[ClusterNode]) -> Iterator[Finding]:
    removed = {removal.node.id for removal in removals}
    if not any(removal.node.role == "manager" for removal in removals):
        return
    remaining = [node for node in nodes if node.role == "manager" and node.id not in removed]
    reachable = sum(node.is_reachable_manager for node in remaining)
    if not remaining:
        yield Finding(
            "",
            "no manager would remain: promote another node first with `shoal node promote`, or list all nodes to end the cluster",
        )
    elif reachable <= len(remaining) // 2:
        text = f"only {reachable} of the remaining {len(remaining)} managers would be reachable: restore or remove the others first"
        yield Finding("", text)
    elif len(remaining) == 2:
        yield Finding("", "two managers remain, and both must be running: add or promote a third", WARNING)


def fetch_node_data(manager: DaemonClient, node_id: str, *, images: bool = True, drain: Sequence[str] = ()) -> NodeData:
    """Return the node's data as it will be once the nodes in `drain` are drained."""
    response: NodeDataJson = manager.get(object_path(_NODE_DATA_PATH, node_id), images=str(int(images)), drain=[*drain])
    return NodeData(
        response["Warnings"],
        response["UniqueBlobs"],
        response["SyncingTargets"],
        response["MovingVolumes"],
        response["ImageWaits"],
        response["PlatformStops"],
    )


def check_node_data(
    manager: DaemonClient, removal: NodeRemoval, *, force: bool, images: bool, drain: Sequence[str] = ()
) -> Iterator[Finding]:
    """Report the data that only this node has, which with `force` is only a warning, and the services that its drain would stop."""
    data = fetch_node_data(manager, removal.node.id, images=images, drain=drain)
    for text in data.warnings:
        yield Finding(removal.name, text, WARNING if force else ERROR)
    for text in data.drain_stops:
        yield Finding(removal.name, text, WARNING)


class _ImageWaits:
    """Follows the images that a drain waits for. With `force`, a task whose image cannot be pulled is abandoned."""

    def __init__(self, *, force: bool) -> None:
        self.abandoned_tasks: set[str] = set()
        self._force = force
        self._waits: list[ImageWaitJson] = []
        self._failing_since: dict[str, float] = {}  # by task ID

    def update(self, waits: list[ImageWaitJson]) -> None:
        """Record a poll. Raises CliError if a pull keeps failing."""
        now = time.monotonic()
        failing = [wait for wait in waits if wait["Remedy"]]
        self._waits = [*failing, *waits]
        self._failing_since = {wait["Task"]: self._failing_since.get(wait["Task"], now) for wait in failing}

        stuck = [wait for wait in failing if now - self._failing_since[wait["Task"]] >= PULL_FAILURE_TIMEOUT]
        self.abandoned_tasks = {wait["Task"] for wait in stuck if self._force and wait["Task"]}
        for wait in stuck:
            if wait["Task"] not in self.abandoned_tasks:
                outcome = "The application keeps running on this node, which stays drained"
                text = f"stopped waiting for {wait['Text']}. {outcome}. To continue, {wait['Remedy']}"
                raise CliError(escape_control_chars(text))

    def describe(self) -> str:
        if not self._waits:
            return "tasks and their volumes to move to other nodes"
        return escape_control_chars(self._waits[0]["Text"])


def drain_node(manager: DaemonClient, removal: NodeRemoval, report: Report, *, force: bool) -> None:
    """Wait until the node's tasks have stopped and its volumes have moved. Raises CliError if an image cannot be pulled.

    This has no time limit, because volumes and images can be large.
    """
    node_id = removal.node.id
    image_waits = _ImageWaits(force=force)

    def has_tasks() -> bool:
        tasks = manager.get("/tasks", filters={"node": [node_id]})
        live = {task["ID"] for task in tasks if task["Status"]["State"] not in _STOPPED_STATES}
        return bool(live - image_waits.abandoned_tasks)

    def is_sending_volumes() -> bool:
        """The final sync of a move starts after the tasks have stopped."""
        volumes: list[ClusterVolumeJson] = manager.get(_VOLUMES_PATH)
        return any(volume.get("Moving") for volume in volumes if volume["Home"] == removal.node.hostname)

    def is_drained() -> bool:
        if not fetch_node(manager, node_id).is_ready:
            return True
        data = fetch_node_data(manager, node_id, images=False, drain=[node_id])
        image_waits.update(data.image_waits)
        # The volume of a stopped service has no task, and its move may not have started yet.
        return not (data.moving_volumes or has_tasks() or is_sending_volumes())

    labels = {SSH_ADDRESS_LABEL: removal.name}
    commit_change(lambda: update_node(manager, node_id, labels=labels, Availability="drain"), report)
    wait_until(is_drained, image_waits.describe, report, timeout=float("inf"))
    report("drained")


def wait_for_registry_blobs(manager: DaemonClient, removal: NodeRemoval, report: Report) -> None:
    """Wait without a time limit until other nodes have this node's blobs, or until that has become impossible."""

    def is_finished() -> bool:
        ready = {node.id: node for node in list_nodes(manager) if node.is_ready}
        receivers = {node.id for node in ready.values() if node.availability == "active"}
        if removal.node.id not in ready or not receivers:
            return True
        return fetch_node_data(manager, removal.node.id).unique_blobs == 0

    what = "registry images to be copied to other nodes (see `shoal registry df`)"
    wait_until(is_finished, what, report, timeout=float("inf"))


def wait_for_backups(manager: DaemonClient, removal: NodeRemoval, report: Report) -> None:
    """Wait without a time limit while other nodes are receiving the backups that this node hosts."""
    what = "backups to be copied to other nodes (`shoal doctor` reports failures)"
    wait_until(
        lambda: not fetch_node_data(manager, removal.node.id).syncing_targets, what, report, timeout=float("inf")
    )


def remove_node(manager: DaemonClient, host: RemoteHost | None, removal: NodeRemoval, report: Report) -> None:
    node_id = removal.node.id
    commit_change(lambda: update_node(manager, node_id, Role="worker"), report)
    if removal.node.manager_address:
        wait_until(lambda: not fetch_node(manager, node_id).manager_address, "the manager to leave the quorum", report)
    if host and removal.must_leave:
        report("leaving the cluster")
        host.run("leave")
    commit_change(lambda: delete_node(manager, node_id), report)
