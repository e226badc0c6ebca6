"""Defines the cluster's backup plan, which saves the cluster state and the registry's images to a backup target."""

from __future__ import annotations

from datetime import datetime

from common.model.base import EPOCH, Spec
from common.model.volume_placement import BackupSchedule

CLUSTER_BACKUP_PASSPHRASE_CONTEXT = "cluster backup passphrase"  # the associated data of the encrypted passphrase
BACKUP_ID_SEPARATOR = "."  # between the cluster ID and a random suffix
REHEARSAL_IS_READ_ONLY = "this cluster is a recovery rehearsal, which only reads backups: run this on the real cluster"


class BackupBranch(Spec, frozen=True, kw_only=True):
    """Records that the cluster was restored from a backup. The original may still be running, and saving to the same repository.

    `id` is the backup ID of the restored cluster, and `parent` that of the original. The original's snapshots belong to the restored
    cluster's history up to `inherits_until`.
    """

    id: str
    parent: str
    started_at: datetime
    inherits_until: datetime


class ClusterBackupStatus(Spec, frozen=True, kw_only=True):
    """Records the outcome of the scheduled cluster backups. Only the leader writes it.

    - `served_requests`: the plan's `requests` when the last attempt started.
    - `last_success_at`, `snapshot_id`: the start and the restic snapshot of the last successful backup.
    - `failures`: the number of failed attempts since then.
    - `error`: why the last attempt failed or, if `failures` is 0, what it could not do.
    - `volumes`: the IDs of the placements that had a scheduled backup at the last success, or None if that is unknown.
    """

    served_requests: int = 0
    last_success_at: datetime = EPOCH
    snapshot_id: str = ""
    failures: int = 0
    error: str = ""
    volumes: list[str] | None = None


class ClusterBackupPlan(Spec, frozen=True, kw_only=True):
    """Schedules cluster backups.

    - `passphrase`: encrypts the state, and is itself encrypted by the Vault. If it is empty, the repository's key is used.
    - `since`: when the plan took effect.
    - `requests`: the number of times that a user has requested an immediate backup.
    - `is_default`: adding the target created the plan, and no user has changed it. Removing the target removes it too.
    """

    schedule: BackupSchedule
    passphrase: bytes = b""
    since: datetime = EPOCH
    requests: int = 0
    is_default: bool = False
