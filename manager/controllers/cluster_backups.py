"""Takes the scheduled backups of the cluster state and of the registry images that services need.

The leader captures the state, and its local daemon adds the images and runs restic (worker/storage/recovery/saving.py). The outcome is
recorded in the store, so a new leader continues the schedule.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

import structlog
from msgspec.structs import replace

from common.aio.duties import watch_progress
from common.model import Cluster, ClusterBackupPlan, ClusterBackupStatus, VolumePlacement
from common.model.cluster_backups import CLUSTER_BACKUP_PASSPHRASE_CONTEXT
from common.model.duty import Duty
from common.protocol.cluster_recovery import SaveBackupRequest, SaveBackupResponse
from manager.controllers.runner import Controller
from manager.recovery.backup.inventory import needed_blob_sizes
from manager.recovery.backup.restoring import CapturedBackup
from manager.recovery.backup.schedule import has_scheduled_backup, lacks_backed_up_volume, next_cluster_backup_time
from manager.state.backups.backup_targets import find_backup_target, unseal_backup_target
from manager.state.vault import Vault
from manager.store.base import ObjectChange, Store
from manager.store.retry import update_object

MAX_SLEEP = 60.0  # seconds; the due time is on the wall clock, which can be changed

CaptureBackup = Callable[[], Awaitable[CapturedBackup]]
SaveBackup = Callable[[SaveBackupRequest], Awaitable[SaveBackupResponse]]
log = structlog.get_logger()


class ClusterBackupController(Controller):
    """Executes the cluster's backup plan. The key is the cluster's ID."""

    name, kinds, retry_delays = "cluster backups", (Cluster, VolumePlacement), (60.0, 1800.0)
    duty = Duty.CLUSTER_BACKUP

    def __init__(self, store: Store, vault: Vault, capture: CaptureBackup, save: SaveBackup) -> None:
        self._store = store
        self._vault = vault
        self._capture = capture
        self._save = save
        self._served_requests = 0  # by the current or last attempt

    def keys(self, change: ObjectChange) -> Iterable[str]:
        if _is_backed_up_volume(change.after) and not _is_backed_up_volume(change.before):
            return [cluster.id for cluster in self._store.view().all(Cluster)]
        return (change.object.id,) if _plan(change.before) != _plan(change.after) else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        cluster, started_at = view.get(Cluster, key), view.now
        if cluster is None or (plan := cluster.backup_plan) is None:
            return None
        remaining = (next_cluster_backup_time(plan, cluster.backup_status, started_at) - started_at).total_seconds()
        if remaining > 0 and not lacks_backed_up_volume(cluster.backup_status, view.all(VolumePlacement)):
            return min(remaining, MAX_SLEEP)
        self._served_requests = plan.requests
        volumes = [placement.id for placement in view.all(VolumePlacement) if has_scheduled_backup(placement)]
        request = await self._build_request(cluster, plan)
        with watch_progress(lambda: True):  # only the daemon sees restic's progress, so it supervises this step
            saved = await self._save(request)
        log.info("cluster backup completed", target=plan.schedule.to, snapshot=saved.snapshot_id)
        status = ClusterBackupStatus(
            last_success_at=started_at, snapshot_id=saved.snapshot_id, error=saved.warning, volumes=volumes
        )
        await self._record_status(key, lambda _: status)
        return 0.0

    async def record_failure(self, key: str, message: str) -> None:
        await self._record_status(key, lambda status: replace(status, failures=status.failures + 1, error=message))

    async def _build_request(self, cluster: Cluster, plan: ClusterBackupPlan) -> SaveBackupRequest:
        data, view = await self._capture()
        target = find_backup_target(view, plan.schedule.to)
        return SaveBackupRequest(
            schedule=plan.schedule,
            target=unseal_backup_target(view, self._vault.unseal, target) if target else None,
            passphrase=plan.passphrase and self._vault.unseal(CLUSTER_BACKUP_PASSPHRASE_CONTEXT, plan.passphrase),
            series=cluster.recoveries,
            branch=cluster.backup_branches[-1] if cluster.backup_branches else None,
            backup=data,
            blobs=await asyncio.to_thread(needed_blob_sizes, view),
            is_default=plan.is_default,
        )

    async def _record_status(self, id: str, edit: Callable[[ClusterBackupStatus], ClusterBackupStatus]) -> None:
        def update(cluster: Cluster) -> Cluster:
            status = replace(edit(cluster.backup_status), served_requests=self._served_requests)
            return replace(cluster, backup_status=status) if cluster.backup_plan else cluster

        await update_object(self._store, Cluster, id, update, leading=True)


def _plan(cluster: object) -> ClusterBackupPlan | None:
    return cluster.backup_plan if isinstance(cluster, Cluster) else None


def _is_backed_up_volume(placement: object) -> bool:
    return isinstance(placement, VolumePlacement) and has_scheduled_backup(placement)
