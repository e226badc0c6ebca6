"""Reports risky retention policies. They may be intended, so `status` shows notices, `doctor` gives advice, and no alert is sent."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

from common.model import Cluster, VolumePlacement
from common.notation.backups import format_retention
from common.notation.units import duration_text
from common.protocol.checkup import WARNING
from common.retention_advice import (
    RETENTION_RISK,
    can_delete_second_newest,
    recommend_retention,
    suggest_volume_retention,
)
from manager.findings.finding import Finding, Kind
from manager.store.base import StoreView


def volume_retention_notices(placements: Iterable[VolumePlacement]) -> Iterator[Finding]:
    for placement in placements:
        name = placement.spec.name
        schedule = placement.spec.backup
        if schedule and can_delete_second_newest(schedule):
            text = f"the retention of volume {name} {RETENTION_RISK}"
            yield Finding(Kind.VOLUME_RETENTION, WARNING, name, text, suggest_volume_retention(schedule))


def cluster_retention_notices(view: StoreView) -> Iterator[Finding]:
    for cluster in view.all(Cluster):
        if cluster.backup_plan is None or not can_delete_second_newest(cluster.backup_plan.schedule):
            continue
        schedule = recommend_retention(cluster.backup_plan.schedule)
        options = f"--every {duration_text(schedule.every)} --keep {format_retention(schedule.keep)}"
        command = f"shoal cluster backup-schedule set {shlex.quote(schedule.to)} {options}"
        text = f"the retention of cluster backups {RETENTION_RISK}"
        yield Finding(Kind.CLUSTER_RETENTION, WARNING, "", text, f"to keep two days of backups, run `{command}`")
