"""Decides when adding a target schedules cluster backups, and which passphrase encrypts them.

Workers receive a target's password, so a plan must not rely on it. The plan stores its passphrase, which is either the user's own or a
copy of the one in its target's key (common/backup_keys.py).
"""

from __future__ import annotations

import shlex

from msgspec.structs import replace

from common.errors import Conflict
from common.model import BackupSchedule, BackupTarget, Cluster, ClusterBackupPlan
from common.model.cluster_backups import CLUSTER_BACKUP_PASSPHRASE_CONTEXT
from common.model.target import is_off_site
from common.notation.backups import DEFAULT_BACKUP_INTERVAL, format_retention, parse_schedule_options
from common.notation.units import duration_text
from manager.state.backups.backup_targets import find_backup_target, unseal_backup_key
from manager.state.vault import Vault
from manager.store.base import StoreView

# It outlasts usual volume policies. Like them, it retains the end of each period, so the days of their backups match.
DEFAULT_PLAN_RETENTION = {"daily": 60, "weekly": 26, "monthly": 60}


def needs_backup_plan(cluster: Cluster) -> bool:
    return cluster.backup_plan is None and not (cluster.declines_backups or cluster.is_rehearsal)


def list_off_site_targets(view: StoreView) -> list[BackupTarget]:
    targets = (target for target in view.all(BackupTarget) if is_off_site(target.spec.repository))
    return sorted(targets, key=lambda target: target.created_at)


def build_default_schedule(target: str) -> BackupSchedule:
    """Return the schedule that `backup-schedule set` creates without flags, which is daily and deletes nothing."""
    return parse_schedule_options(target, DEFAULT_BACKUP_INTERVAL, [])


def build_default_plan(
    view: StoreView, vault: Vault, cluster: Cluster, target: BackupTarget
) -> ClusterBackupPlan | None:
    """Return the plan that adding `target` creates, if any.

    A key without a passphrase is one that the user supplied. They would not expect to have to store another, so they get no plan.
    """
    is_first = is_off_site(target.spec.repository) and not list_off_site_targets(view)
    passphrase = _read_target_passphrase(vault, target)
    if not (is_first and passphrase and needs_backup_plan(cluster)):
        return None
    return ClusterBackupPlan(
        schedule=replace(build_default_schedule(target.spec.name), keep={**DEFAULT_PLAN_RETENTION}),
        passphrase=vault.seal(CLUSTER_BACKUP_PASSPHRASE_CONTEXT, passphrase),
        since=view.now,
        requests=1,
        is_default=True,
    )


def read_own_passphrase(view: StoreView, vault: Vault, plan: ClusterBackupPlan | None) -> bytes:
    """Return the passphrase that the user chose for the plan, or b"" if it relies on its target's key."""
    if plan is None or not plan.passphrase:
        return b""
    passphrase = vault.unseal(CLUSTER_BACKUP_PASSPHRASE_CONTEXT, plan.passphrase)
    target = find_backup_target(view, plan.schedule.to)
    return b"" if passphrase == _read_target_passphrase(vault, target) else passphrase


def with_passphrase(
    vault: Vault, plan: ClusterBackupPlan, own_passphrase: bytes, target: BackupTarget | None
) -> ClusterBackupPlan:
    passphrase = own_passphrase or _read_target_passphrase(vault, target)
    return replace(plan, passphrase=passphrase and vault.seal(CLUSTER_BACKUP_PASSPHRASE_CONTEXT, passphrase))


def exposes_secrets(view: StoreView, plan: ClusterBackupPlan) -> bool:
    """Return whether the plan's backups are encrypted only with a password that workers receive."""
    return not plan.passphrase and find_backup_target(view, plan.schedule.to) is not None


def check_plan_change(view: StoreView, old: ClusterBackupPlan | None, new: ClusterBackupPlan) -> None:
    """Raise Conflict if `new` exposes the secrets in a target in which `old` did not."""
    was_exposed = old is not None and old.schedule.to == new.schedule.to and exposes_secrets(view, old)
    if exposes_secrets(view, new) and not was_exposed:
        raise Conflict(
            f"the key of backup target {new.schedule.to} is sent to workers, so it cannot protect the cluster's secrets: "
            f"{suggest_schedule_command(view, new.schedule)}, or set a passphrase",
            field="Passphrase",
        )


def suggest_schedule_command(view: StoreView, schedule: BackupSchedule) -> str:
    """Name the command that sets `schedule` so that workers cannot decrypt the secrets."""
    command = f"shoal cluster backup-schedule set {shlex.quote(schedule.to)}"
    if schedule.every != build_default_schedule(schedule.to).every:
        command += f" --every {duration_text(schedule.every)}"
    if schedule.keep:
        command += f" --keep {format_retention(schedule.keep)}"

    target = find_backup_target(view, schedule.to)
    if target is not None and target.has_passphrase:
        return f"run `{command}`"
    return f"run `{command} --new-key` and store the key that it prints"


def _read_target_passphrase(vault: Vault, target: BackupTarget | None) -> bytes:
    return unseal_backup_key(vault, target).passphrase.encode() if target else b""
