"""Reports the status of backups as doctor findings, volume states and Prometheus metrics."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime

from msgspec.structs import replace

from common.api.metrics import MetricsPage
from common.model import VolumeState
from common.protocol.checkup import WARNING, Finding
from worker.storage.backups.operations import BackupProgress
from worker.storage.backups.scheduler import ActivePlan
from worker.storage.backups.timing import backup_interval, is_overdue

_WARNING_THRESHOLD = 3  # consecutive failures; a single one may be a brief network outage


def backup_findings(followed: Mapping[str, ActivePlan], now: float) -> Iterator[Finding]:
    for name, (plan, saved) in sorted(followed.items()):
        step = f"`shoal volume backup {name}` tries it now, `shoal volume check {plan.to}` tells more of the target"
        if is_overdue(plan, saved, now):
            text = (
                f"volume {name} was {_format_last_backup(saved.began)}, "
                f"though it is to be every {_format_interval(backup_interval(plan))}"
            )
        elif saved.failures >= _WARNING_THRESHOLD or (saved.trouble and not saved.failures):
            text = f"backups of volume {name} to {plan.to} have trouble"
        else:
            continue
        why = f": {saved.trouble}" if saved.trouble else ""
        yield Finding(level=WARNING, topic="backups", text=text + why, next=step)


def _format_last_backup(began: float) -> str:
    return f"last saved on {datetime.fromtimestamp(began, UTC):%Y-%m-%d at %H:%M} UTC" if began else "never saved"


def _format_interval(seconds: float) -> str:
    return f"{seconds / 3600:g} hours" if seconds >= 3600 else f"{seconds / 60:g} minutes"


def backup_states(followed: Mapping[str, ActivePlan], running: Mapping[str, BackupProgress]) -> dict[str, VolumeState]:
    """Return the backup-related fields of each volume's state, by volume name."""
    found = {
        name: VolumeState(
            backed_up=datetime.fromtimestamp(one.saved.began, UTC),
            trouble=one.saved.trouble and f"backup: {one.saved.trouble}",
        )
        for name, one in followed.items()
    }
    for name, now in running.items():
        found[name] = replace(found.get(name, VolumeState()), saving=now.since, saved=now.percent)
    return found


def backup_metrics(followed: Mapping[str, ActivePlan]) -> MetricsPage:
    def add_gauge(what: str, words: str, values: Mapping[str, float]) -> None:
        made.gauges(what, words, "volume", values)

    made, saved = MetricsPage("shoal_backup_"), {name: one.saved for name, one in followed.items()}
    last = {name: one.began or one.since for name, one in saved.items()}
    add_gauge(
        "last_seconds", "When the last good backup began, Unix time; before the first one, when its plan did", last
    )
    every = {name: backup_interval(one.plan) for name, one in followed.items()}
    add_gauge("every_seconds", "Time between two backups, as the plan has it", every)
    add_gauge("duration_seconds", "How long the last good one took", {name: one.seconds for name, one in saved.items()})
    add_gauge("size_bytes", "Size of the volume then", {name: one.size for name, one in saved.items()})
    add_gauge("failures", "Backups that failed since", {name: one.failures for name, one in saved.items()})
    return made
