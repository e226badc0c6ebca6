"""Defines how a node gets from its own manager the node that should run a volume backup, and the target with its secrets."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

import msgspec

from common.model import EPOCH, BackupSchedule, Target
from common.net.tunnel_api import NodeLocation

TARGETS_PATH = "/shoal/v1/targets"  # on the manager's UNIX socket
BACKUP_SITE_PATH = f"{TARGETS_PATH}/work"
RESTORED_VOLUME_PATH = f"{TARGETS_PATH}/home"
EXPECTED_BACKUPS_PATH = f"{TARGETS_PATH}/expected"
BEGIN_RESTORE_PATH = f"{TARGETS_PATH}/restore"
RESTORE_PATH = "/shoal/v1/volumes/restore"  # on the daemon's socket
RESTORED_STATUS = "Restored"  # of the progress message that confirms a restore
# Selects a snapshot by ID in the time field of a restore request.
SNAPSHOT_ID_PREFIX = "snapshot:"


class BackupSiteRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a backup operation on `volume`.

    `node` is a user-supplied node reference, and defaults to the volume's node. `target` defaults to that of the volume's backup
    schedule, and must exist if `strict` is set. `restored` is the volume that a restore creates.
    """

    volume: str = ""
    node: str = ""
    target: str = ""
    strict: bool = False
    restored: str = ""


class RestoredVolume(msgspec.Struct, frozen=True, kw_only=True):
    """Reports that a volume has been restored on a node."""

    volume: str
    node_id: str


class BeginRestoreRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Hands an in-place restore to the managers. `target` includes the credentials, so that any leader can use it."""

    volume: str
    node_id: str
    snapshot: str
    target: Target
    taken_at: datetime = EPOCH
    use_reserve: bool = False


class VolumeHolder(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a node that has or had a volume. `backed_up_at` is the start of its last scheduled backup, or EPOCH."""

    node: NodeLocation
    backed_up_at: datetime
    is_primary: bool = False
    is_removed: bool = False


class BackupSite(msgspec.Struct, frozen=True, kw_only=True):
    """Holds an operation's node and target. `node` is None if any node can run it. `target` is None if unknown to managers.

    `target_name` is the requested or scheduled target, which may be one that only a node stores. `holders` and
    `lineage` describe the volume. `supports_use_reserve` is true if all managers pass that option to an in-place restore.
    `user_key` is the target's whole key, which must not reach a worker.
    """

    node: NodeLocation | None = msgspec.field(name="place", default=None)
    target: Target | None = None
    target_name: str = ""
    holders: Sequence[VolumeHolder] = ()
    lineage: str = ""
    supports_use_reserve: bool = False
    user_key: str = ""


class ScheduledVolume(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a volume with a backup schedule. `lineage` is empty if it is not known."""

    name: str
    lineage: str
    schedule: BackupSchedule


class ExpectedBackups(msgspec.Struct, frozen=True, kw_only=True):
    """Lists the volumes that are scheduled to a target. `cluster_problem` describes a failure of the cluster's backups to it."""

    volumes: list[ScheduledVolume] = []
    cluster_problem: str = ""
