"""Computes when the cluster's next backup is due, and whether its backups need attention. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

from common.clock import is_in_future
from common.model import EPOCH, SECOND, Cluster, ClusterBackupPlan, ClusterBackupStatus, VolumePlacement
from common.notation.units import duration_text


def next_cluster_backup_time(plan: ClusterBackupPlan, status: ClusterBackupStatus, now: datetime) -> datetime:
    """Return when the next backup is due. A requested or failed backup is always due: the controller's runner spaces out retries."""
    if status.failures or plan.requests != status.served_requests or is_in_future(status.last_success_at, now):
        return EPOCH
    return status.last_success_at + _interval(plan)


def has_scheduled_backup(placement: VolumePlacement) -> bool:
    return any(time != EPOCH for time in placement.backups_by_node.values())


def lacks_backed_up_volume(status: ClusterBackupStatus, placements: Iterable[VolumePlacement]) -> bool:
    """Return whether a volume has had its first scheduled backup since the cluster's last one, which makes the next one due.

    A target is added before the stacks that use it are deployed, and a recovery restores only the volumes that the state lists.
    """
    if status.volumes is None:
        return False
    known = set(status.volumes)
    return any(placement.id not in known and has_scheduled_backup(placement) for placement in placements)


def describe_cluster_backup_problem(cluster: Cluster, now: datetime) -> str:
    """Describe a backup that failed, is incomplete or is overdue by a whole interval, or return ""."""
    plan, status = cluster.backup_plan, cluster.backup_status
    if plan is None:
        return ""
    subject = f"the cluster backup to {plan.schedule.to}"
    last = "never" if status.last_success_at == EPOCH else f"{status.last_success_at:%Y-%m-%d %H:%M} UTC"
    if status.failures:
        return f"{subject} failed (last success: {last}): {status.error}"
    if now - max(status.last_success_at, plan.since) > 2 * _interval(plan):
        return (
            f"{subject} is overdue (last success: {last}): it is scheduled every {duration_text(plan.schedule.every)}"
        )
    return status.error and f"{subject} succeeded, but {status.error}"


def _interval(plan: ClusterBackupPlan) -> timedelta:
    return timedelta(seconds=plan.schedule.every / SECOND)
