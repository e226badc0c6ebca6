"""Replaces the removed nodes of `nodes:` backup targets, and records which nodes have held the same backups.

The nodes copy the files themselves (worker/storage/backups/repo_sync.py). A node that is only down or drained keeps its place,
because a user chose it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from common.model import BackupTarget, BackupTargetSpec, Node
from common.model.target import NODES_PREFIX
from manager.loops.base import Requeue
from manager.state.backups.backup_repositories import find_repository_hosts, reported_repository
from manager.state.backups.backup_targets import volumes_using_backup_target
from manager.store.base import Change, ObjectChange, PutObject, StoreView

_ALL_KEY = "all"
_FREE_SPACE_FACTOR = 2  # times the repository's size, so that the copy leaves room for applications


class BackupRepositoryLoop:
    """Has a single key, because the number of targets is limited."""

    name = "backup repositories"
    serial = True
    kinds = (BackupTarget, Node)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return () if _relevant_fields(change.before) == _relevant_fields(change.after) else (_ALL_KEY,)

    def start(self, view: StoreView) -> Iterable[str]:
        return (_ALL_KEY,)

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        changes: list[Change | Requeue] = []
        for target in view.all(BackupTarget):
            hosts = find_repository_hosts(view, target.spec)
            spec = _replace_removed_nodes(view, target, hosts)
            updated = replace(target, spec=spec, holders=_record_holders(target, hosts))
            if updated != target:
                changes.append(PutObject(updated))
        return changes


def _relevant_fields(item: object) -> object:
    if not isinstance(item, Node):
        return item
    return _accepts_repositories(item), item.description.free_space, item.description.backup_repositories


def _accepts_repositories(node: Node) -> bool:
    is_active = node.status.state == "ready" and node.spec.availability == "active"
    return is_active and not node.description.disk_pressure


def _record_holders(target: BackupTarget, hosts: Sequence[Node]) -> dict[str, list[str]]:
    holders: dict[str, set[str]] = {}
    for node in hosts:
        if repository := reported_repository(node, target):
            digest = repository.snapshots_digest
            holders.setdefault(digest, {*target.holders.get(digest, ())}).add(node.id)
    return {digest: sorted(ids) for digest, ids in holders.items()}


def _replace_removed_nodes(view: StoreView, target: BackupTarget, hosts: Sequence[Node]) -> BackupTargetSpec:
    """Append the replacements, because the first node maintains the repository. A removed node stays listed until it has one."""
    removed = [id for id in target.spec.node_ids if view.get(Node, id) is None]
    sizes = [repository.size for node in hosts if (repository := reported_repository(node, target))]
    if not removed or not sizes:
        return target.spec

    added = _rank_candidates(view, target, max(sizes))[: len(removed)]
    if not added:
        return target.spec
    ids = [*(node.id for node in (*hosts, *added)), *removed[len(added) :]]
    return replace(target.spec, repository=NODES_PREFIX + ",".join(ids))


def _rank_candidates(view: StoreView, target: BackupTarget, size: int) -> list[Node]:
    """Prefer the nodes that do not hold the volumes themselves, and then those with the most free space."""
    primaries = {placement.primary for placement in volumes_using_backup_target(view, target.spec.name)}
    candidates = [
        node
        for node in view.all(Node)
        if node.id not in target.spec.node_ids and _accepts_repositories(node)
        if _free_space(node) >= size * _FREE_SPACE_FACTOR
    ]
    return sorted(candidates, key=lambda node: (node.id in primaries, -_free_space(node), node.id))


def _free_space(node: Node) -> int:
    return node.description.free_space or 0
