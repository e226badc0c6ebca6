"""Reports a cluster whose secrets have no backup, or one that workers can decrypt.

An upgrade must neither upload secrets nor replace a key, so these notices name the command, and no alert is sent.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.model import Cluster
from common.protocol.checkup import WARNING
from manager.findings.finding import Finding, Kind
from manager.state.backups.cluster_backup_plan import (
    build_default_schedule,
    exposes_secrets,
    list_off_site_targets,
    needs_backup_plan,
    suggest_schedule_command,
)
from manager.store.base import StoreView


def cluster_backup_notices(view: StoreView) -> Iterator[Finding]:
    for cluster in view.all(Cluster):
        plan = cluster.backup_plan
        if plan is not None and exposes_secrets(view, plan):
            text = (
                f"workers that back up a volume to {plan.schedule.to} can decrypt the secrets in the cluster's backups"
            )
            yield Finding(Kind.UNPROTECTED_SECRETS, WARNING, "", text, suggest_schedule_command(view, plan.schedule))
        elif needs_backup_plan(cluster) and (targets := list_off_site_targets(view)):
            text = "the cluster's secrets, stored variables and services have no backup"
            remedy = suggest_schedule_command(view, build_default_schedule(targets[0].spec.name))
            yield Finding(Kind.UNPROTECTED_SECRETS, WARNING, "", text, remedy)
