"""Determines which nodes hold the backups of a `nodes:` target, from the repositories that they report."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.errors import Conflict
from common.model import BackupTarget, BackupTargetSpec, Node
from common.model.node import HostedRepository
from common.model.target import NODES_PREFIX
from manager.state.lookup import node_name
from manager.store.base import StoreView


def find_repository_hosts(view: StoreView, spec: BackupTargetSpec) -> list[Node]:
    return [node for id in spec.node_ids if (node := view.get(Node, id))]


def reported_repository(node: Node, target: BackupTarget) -> HostedRepository | None:
    return node.description.backup_repositories.get(target.spec.name)


def has_unique_backups(target: BackupTarget, node: Node, hosts: Iterable[Node]) -> bool:
    """Return whether the node may have backups that none of the other `hosts` that are ready has."""
    own = reported_repository(node, target)
    if own is not None and not own.snapshots_digest:
        return False
    others = (other for other in hosts if other.id != node.id and other.status.state == "ready")
    return not any(_has_backups_of(target, other, node) for other in others)


def _has_backups_of(target: BackupTarget, host: Node, node: Node) -> bool:
    original = reported_repository(node, target)
    copy = reported_repository(host, target)
    if copy is None:
        return False
    if original is None:
        return node.status.state != "ready"  # it failed before it received the target
    if copy.snapshots_digest == original.snapshots_digest:
        return True
    return node.status.state != "ready" and host.id in target.holders.get(original.snapshots_digest, ())


def find_targets_lost_with_node(view: StoreView, node: Node) -> Iterator[BackupTarget]:
    for target in view.all(BackupTarget):
        if node.id in target.spec.node_ids and has_unique_backups(
            target, node, find_repository_hosts(view, target.spec)
        ):
            yield target


def can_copy_backups(view: StoreView, target: BackupTarget, node: Node) -> bool:
    """Return whether the node and another of the target's nodes are ready, so that they sync."""
    ready = {host.id for host in find_repository_hosts(view, target.spec) if host.status.state == "ready"}
    return node.id in ready and len(ready) > 1


def describe_unique_backups(view: StoreView, target: BackupTarget, node: Node) -> str:
    name = target.spec.name
    text = f"backup target {name} has backups that are available only on node {node_name(node)}"
    if can_copy_backups(view, target, node):
        return f"{text}. To keep them, wait until they are copied to its other nodes: `shoal doctor` reports failures"

    command = f"`shoal volume target update {name} --repository {NODES_PREFIX}{node_name(node)},NODE`"
    if node.status.state == "ready":
        return f"{text}. To keep them, run {command} while the node is in the cluster"
    return f"{text}. To keep them, start the node and run {command}. If it has left, join it again and use its new ID"


def check_repository_change(view: StoreView, target: BackupTarget, spec: BackupTargetSpec) -> None:
    """Raise Conflict if `spec` omits a ready node whose backups have not been copied."""
    hosts = find_repository_hosts(view, spec)
    for node in find_repository_hosts(view, target.spec):
        if node.id not in spec.node_ids and node.status.state == "ready" and has_unique_backups(target, node, hosts):
            raise Conflict(
                f"node {node_name(node)} has backups of target {spec.name} that the listed nodes lack: "
                "list it too, and omit it once they are copied",
                ("target", spec.name),
            )
