"""Turns a backup into the state of the same cluster, with this node as its only manager.

Former managers rejoin as workers, and their tasks keep running. The revision is advanced by `REVISION_GAP`, so that new object
versions cannot collide with versions that were committed after the backup and then lost.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from common.errors import InvalidArgument, Unavailable
from common.ids import random_object_id
from common.model import Cluster, Node, Volume, VolumePlacement
from common.model.cluster_backups import BACKUP_ID_SEPARATOR, BackupBranch
from common.model.node import ManagerStatus
from common.preview_data import read_preview_id
from common.protocol.cluster_backup import ClusterBackupContent, RecoveredData, pack_backup
from manager.auth.ca import removal
from manager.auth.ca.authority import initialize_ca
from manager.recovery.backup.lost_nodes import replace_lost_nodes
from manager.stacks.compose_import.transitions import abandon_import
from manager.stacks.volumes.volume_restore import finish_restore
from manager.state.bootstrap import new_manager_node
from manager.state.stacks.compose_imports import active_imports
from manager.state.vault import Vault
from manager.state.volumes.volume_restores import active_restores
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.store.codec import encode_transaction
from manager.store.store import StateStore, StoreStateMachine
from manager.store.view import LiveStoreView

REVISION_GAP = 1_000_000_000


class RestoredClusterState(msgspec.Struct, frozen=True):
    """Holds the restored cluster. `state` is the new log's first snapshot, at entry `index`."""

    cluster: Cluster
    index: int
    state: bytes
    node_count: int


class CapturedBackup(NamedTuple):
    """Holds an unencrypted backup, and a frozen view of the state in it."""

    data: bytes
    view: StoreView


async def capture_backup(store: StateStore, vault: Vault) -> CapturedBackup:
    """Capture everything committed before the call, at a single revision. Raises Unavailable."""
    await store.barrier()
    revision, encode = store.capture_snapshot()
    view = store.frozen_view()
    cluster = _require_cluster(view)
    if cluster.key and vault.find_key(cluster.key) is None:
        raise Unavailable("this manager has not received the new cluster key yet: try again, or use another manager")
    state = await asyncio.to_thread(encode)
    content = ClusterBackupContent(
        cluster_key=vault.active_cluster_key, other_keys=vault.inactive_cluster_keys, revision=revision, state=state
    )
    created_at = view.now.isoformat(timespec="seconds")
    return CapturedBackup(await asyncio.to_thread(pack_backup, cluster.id, created_at, content), view)


def load_backup_state(content: ClusterBackupContent) -> StoreStateMachine:
    """Decode the state in a backup. Slow and blocking. Raises InvalidArgument."""
    machine = StoreStateMachine()
    try:
        machine.restore(content.revision, content.state)
    except msgspec.DecodeError as error:
        raise InvalidArgument(f"this release cannot read the cluster state in the backup: {error}") from None
    return machine


def build_restored_state(
    content: ClusterBackupContent, node_id: str, address: str, recovered: RecoveredData | None = None
) -> RestoredClusterState:
    """Build the state in which `node_id`, listening at `address`, is the only manager. Slow and blocking. Raises InvalidArgument.

    With `recovered`, it is also the only node.
    """
    machine, vault = load_backup_state(content), Vault(content.cluster_key, content.other_keys)
    now = datetime.now(UTC)
    view, index = LiveStoreView(machine.tables, now), content.revision + REVISION_GAP

    def commit(changes: Iterable[Change]) -> None:
        if refused := machine.apply(index, encode_transaction([*changes], now, machine.unknown_fields)):
            raise refused

    commit(_restore_changes(view, vault, node_id, address))
    for restore in active_restores(view):  # repeating one would replace whatever was written since it ended
        index += 1
        commit(finish_restore(view, restore, "the cluster's state was restored from a backup"))
    for record in active_imports(view):  # it may have been committed since, so reverting it could delete current data
        index += 1
        commit(abandon_import(view, record, "the cluster's state was restored from a backup"))
    if recovered is not None:
        index += 1
        commit(replace_lost_nodes(view, vault, node_id, recovered))
    return RestoredClusterState(_require_cluster(view), index, machine.snapshot_for_new_log()(), view.count(Node))


def _restore_changes(view: StoreView, vault: Vault, node_id: str, address: str) -> Iterable[Change]:
    cluster = _require_cluster(view)
    if cluster.root_ca is None:  # backup of a standalone node
        cluster = replace(initialize_ca(cluster, vault), implicit=False)
    if vault.find_key(cluster.next_key) is None:  # the manager that took the backup did not have this key yet
        cluster = replace(cluster, next_key="")
    cluster = _start_backup_branch(cluster, view.now)
    yield PutObject(removal.rotate_grant_salt(cluster))
    # Volumes may have moved since the backup. Their tasks wait until the nodes have reported (manager/state/volumes/volume_lineage.py).
    yield from (
        PutObject(replace(placement, unverified=True, pending_removal=False)) for placement in view.all(VolumePlacement)
    )
    # Removal requests may have been canceled since, except for those of previews.
    yield from (DeleteObject(request) for request in view.all(Volume) if not read_preview_id(request.spec.labels))
    nodes = {node.id: replace(node, description=replace(node.description, from_backup=True)) for node in view.all(Node)}
    local = nodes.pop(node_id, None) or new_manager_node(node_id)
    for node in nodes.values():
        if removal.effective_role(node) == "manager":
            spec = replace(node.spec, role="worker")
            node = replace(node, spec=spec, manager_status=None, was_manager=False, demoted_at=view.now)
        yield PutObject(node)
    status = ManagerStatus(leader=True, reachability="reachable", addr=address)
    yield PutObject(replace(local, spec=replace(local.spec, role="manager"), was_manager=True, manager_status=status))


def _start_backup_branch(cluster: Cluster, now: datetime) -> Cluster:
    branch = BackupBranch(
        id=cluster.id + BACKUP_ID_SEPARATOR + random_object_id()[:8],
        parent=cluster.backup_branches[-1].id if cluster.backup_branches else cluster.id,
        started_at=now,
        inherits_until=now,
    )
    return replace(cluster, backup_branches=[*cluster.backup_branches, branch])


def _require_cluster(view: StoreView) -> Cluster:
    cluster = next(iter(view.all(Cluster)), None)
    if cluster is None:
        raise InvalidArgument("the state does not contain a cluster")
    return cluster
