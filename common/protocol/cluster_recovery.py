"""Defines the messages of scheduled cluster backups and of `shoal cluster recover`.

The manager understands the cluster state, and its local daemon runs restic. For a backup, the leader sends the state to its daemon.
For a recovery, the daemon reads the state from the repository, and has its manager list what else must be restored.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model import BackupSchedule, ClusterBackupStatus, Target
from common.model.base import EPOCH, EngineSpec, Spec
from common.model.cluster_backups import BackupBranch

BACKUP_SCHEDULE_PATH = "/shoal/v1/cluster/backup/schedule"
RECOVER_PATH = "/shoal/v1/cluster/recover"
SAVE_BACKUP_PATH = "/shoal/v1/cluster/backup/save"  # the daemon's endpoint for its manager
INVENTORY_PATH = "/shoal/v1/restore/inventory"  # the manager's endpoint for its daemon


class SetBackupScheduleRequest(Spec, frozen=True, kw_only=True):
    """Sets the cluster's backup schedule. A `passphrase` of None keeps the current one, and an empty one removes it.

    Without a passphrase, the target's key is used. `new_key` replaces the part of that key that encrypts the cluster's state.
    """

    schedule: BackupSchedule
    passphrase: bytes | None = None
    new_key: bool = False


class UpdateBackupScheduleRequest(Spec, frozen=True, kw_only=True):
    """Changes the given settings of the cluster's backup schedule, or creates it. Values have the command line's syntax.

    `previous` is the schedule that the user saw, or None if there was none. An empty `passphrase` keeps the current one.
    """

    to: str | None = None
    every: str | None = None
    keep: str | None = None
    passphrase: str = ""
    previous: BackupSchedule | None = None


class BackupScheduleResponse(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Describes the cluster's backup schedule. A requested backup is pending while `requests` exceeds the status's count.

    `has_passphrase` means that a recovery needs a passphrase in addition to the target's key.
    `key` is set if the request replaced that key.
    """

    schedule: BackupSchedule
    has_passphrase: bool
    requests: int
    status: ClusterBackupStatus
    key: str = ""


class SaveBackupRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Requests a snapshot of the unencrypted cluster `backup` and of the registry `blobs` (sizes by digest).

    `target` is None for a target that only the daemon knows. Retention applies to the snapshots of the same `series` and `branch`.
    If the schedule `is_default`, no user has asked for its retention, so a server that refuses deletions is no error.
    """

    schedule: BackupSchedule
    target: Target | None
    passphrase: bytes
    series: int
    backup: bytes
    blobs: dict[str, int]
    branch: BackupBranch | None = None
    is_default: bool = False


class SaveBackupResponse(msgspec.Struct, frozen=True, kw_only=True):
    """Reports a saved backup. `warning` describes images that are missing from it, or a failure of retention."""

    snapshot_id: str
    warning: str = ""


class InventoryVolume(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a volume of the lost cluster. `services` cannot run without its data, and `target` is that of its schedule.

    `is_reproducible` means that it held only project files at the time of the backup.
    """

    name: str
    lineage: str = ""
    target: str = ""
    services: list[str] = []
    is_reproducible: bool = False


class BackupInventory(msgspec.Struct, frozen=True, kw_only=True):
    """Lists the contents of a cluster backup.

    - `counts`: the number of objects, by plural noun.
    - `other_targets`: the targets that may have survived the cluster, other than that of the cluster's own backups, by name.
    - `host_paths`: the writable bind mounts, which no backup contains, by service name.
    """

    counts: dict[str, int]
    volumes: list[InventoryVolume]
    other_targets: dict[str, Target]
    host_paths: dict[str, list[str]]
    branches: list[BackupBranch] = []


class RecoverRequest(EngineSpec, frozen=True, kw_only=True):
    """Requests the recovery of a cluster from `repository`.

    `env` holds NAME=VALUE entries for restic. `passphrases` are tried in order, and default to the target's `key`. `cluster` is an ID
    prefix, and `at` limits all snapshots to those taken up to that time. The addresses are those of `swarm init`.
    """

    repository: str
    key: str
    env: list[str] = []
    passphrases: list[bytes] = []
    cluster: str = ""
    at: str = ""
    exclude_volumes: list[str] = []
    dry_run: bool = False
    rehearse: bool = False
    allow_outbound: bool = False
    use_reserve: bool = False
    backup_id: str = ""
    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""

    @property
    def blocks_outbound(self) -> bool:
        return self.rehearse and not self.allow_outbound


class PlannedVolume(EngineSpec, frozen=True, kw_only=True):
    """Describes the snapshot from which a volume is restored or, if `skip_reason` is set, why it is not."""

    name: str
    snapshot: str = ""
    time: datetime = EPOCH
    skip_reason: str = ""


class RecoverySummary(EngineSpec, frozen=True, kw_only=True):
    """Describes what a recovery found. It is the `aux` of the first message of the response.

    `size` is the number of bytes to restore. `stopped_services` explains, by name, why a service is not started.
    `other_backup_ids` has the time of the last backup of each other cluster with the same cluster ID.
    `space_warning` is set if the data may not fit. A dry run then fails.
    """

    cluster_id: str
    time: datetime
    counts: dict[str, int]
    size: int
    volumes: list[PlannedVolume]
    stopped_services: dict[str, str]
    backup_id: str = ""
    other_backup_ids: dict[str, datetime] = {}
    space_warning: str = ""
    blocks_outbound: bool = False
