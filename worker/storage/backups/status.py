"""Reports the status of backups as volume states and Prometheus metrics."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime

from msgspec.structs import replace

from common.api.metrics import MetricsPage
from common.model import VolumeState
from common.model.volume_placement import BACKUP_ERROR_PREFIX
from worker.storage.backups.operations import BackupProgress
from worker.storage.backups.scheduler import ActiveBackupPlan
from worker.storage.backups.timing import backup_interval


def backup_states(
    plans: Mapping[str, ActiveBackupPlan], running: Mapping[str, BackupProgress], waits: Mapping[str, str]
) -> dict[str, VolumeState]:
    """Return the backup-related fields of each volume's state, by volume name."""
    states = {
        name: VolumeState(
            backed_up_at=datetime.fromtimestamp(active.status.last_success_at, UTC),
            error=active.status.error and BACKUP_ERROR_PREFIX + active.status.error,
            backup_waits_for=waits.get(name, ""),
        )
        for name, active in plans.items()
    }
    for name, progress in running.items():
        states[name] = replace(
            states.get(name, VolumeState()), backup_started_at=progress.since, backup_percent=progress.percent
        )
    return states


def backup_metrics(plans: Mapping[str, ActiveBackupPlan]) -> MetricsPage:
    def add_gauge(metric: str, description: str, values: Mapping[str, float]) -> None:
        page.add_gauges(metric, description, "volume", values)

    page, statuses = MetricsPage("shoal_backup_"), {name: item.status for name, item in plans.items()}
    last = {name: item.last_success_at or item.since for name, item in statuses.items()}
    add_gauge(
        "last_seconds",
        "Unix time at which the last successful backup started, or at which the schedule took effect if there is none",
        last,
    )
    intervals = {name: backup_interval(item.plan) for name, item in plans.items()}
    add_gauge("every_seconds", "Scheduled interval between backups", intervals)
    add_gauge(
        "duration_seconds",
        "Duration of the last successful backup",
        {name: item.seconds for name, item in statuses.items()},
    )
    add_gauge(
        "size_bytes",
        "Size of the volume at the last successful backup",
        {name: item.size for name, item in statuses.items()},
    )
    add_gauge(
        "failures",
        "Number of failed backups since the last successful one",
        {name: item.failures for name, item in statuses.items()},
    )
    return page
