"""Defines volume placement: the primary node that holds a volume's data, its replicas, and its replication and backup settings."""

from __future__ import annotations

from datetime import datetime, timedelta

import msgspec

from common.model.base import EPOCH, Object, Spec
from common.model.policy import (
    Connects,
    Plain,
    RunsCode,
)
from common.model.service import SECOND
from common.model.slot_pin import AnonymousVolume

DEFAULT_FAILOVER_AFTER = 60 * 10**9  # nanoseconds
FAILOVER_NEVER = 100 * 365 * 86400 * 10**9  # a duration that never expires, so workers do not fence either
# Multiplies the failover timeout if the primary is probably booting with newer data, or may rely on the only manager's promise for a
# reboot. That promise lasts no longer, so this wait protects the primary even if a restored disk has forgotten the promise.
OUTAGE_TIMEOUT_FACTOR = 5
MAX_BACKUP_REPLICA_AGE = timedelta(minutes=5)  # a scheduled backup reads a replica that is at most this old
MAX_REPLICATION_LAG = timedelta(minutes=3)  # same threshold as packaging/monitoring
MAX_DUMP_LAG = timedelta(minutes=30)  # for volumes with a pre-copy hook, which are synced less often
BACKUP_ERROR_PREFIX = "backup: "  # distinguishes errors of backups in `VolumeState.error`


class BackupSchedule(Spec, frozen=True, kw_only=True):
    """Schedules a volume's backups. `to` names the target, and `every` is the interval in nanoseconds.

    `keep` is restic's retention policy, keyed by last, hourly, daily, weekly, monthly and yearly. If it is empty, all backups are
    kept.
    """

    to: Connects[str] = ""
    every: Plain[int] = 0
    keep: Plain[dict[str, int]] = {}


class VolumePlacementSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Holds the settings declared by the services that mount the volume.

    - `copies`: the number of replicas on other nodes.
    - `every`: nanoseconds between syncs, or 0 for the default.
    - `failover_after`: nanoseconds without contact with the primary, or FAILOVER_NEVER.
    - `pause`: whether writing containers are frozen for the final pass of a replication.
    - `pre_copy`, `post_copy`: hooks that run before and after each sync and backup, each only in the tasks that declare it.
    - `reprovision`: whether a task starts with an empty volume after the failover timeout if there is no replica.
    - `is_default`: no service has declared that it stays with the volume (manager/state/volumes/default_pins.py).
    """

    name: Plain[str] = ""
    copies: Plain[int] = 0
    failover_after: Plain[int] = msgspec.field(name="After", default=DEFAULT_FAILOVER_AFTER)
    pause: Plain[bool] = True
    pre_copy: RunsCode[list[str]] = msgspec.field(name="Before", default_factory=list)
    post_copy: RunsCode[list[str]] = msgspec.field(name="Behind", default_factory=list)
    reprovision: Plain[bool] = msgspec.field(name="Anew", default=False)
    backup: Plain[BackupSchedule | None] = None
    every: Plain[int] = 0
    is_default: Plain[bool] = False

    @property
    def has_manual_failover(self) -> bool:
        return self.failover_after >= FAILOVER_NEVER

    @property
    def max_lag(self) -> timedelta:
        """Return the lag beyond which `status` reports a problem, and no replica is promoted automatically."""
        allowance = MAX_DUMP_LAG if self.pre_copy else MAX_REPLICATION_LAG
        return allowance + timedelta(seconds=self.every // SECOND)


SEPARATE_FOR_PAUSE = "pause"  # one pause for all volumes would exceed the limit
SEPARATE_FOR_COST = "cost"  # the budgets would allow a joint sync too rarely
SEPARATE_FOR_VERSION = "version"  # a replica's node cannot commit several volumes together

MOVE_READY = "ready"  # the target accepts syncs
MOVE_NEEDS_STOP = "needs stop"  # the target accepts data, but a sync can complete only after the tasks have stopped
MOVE_BLOCKED = "blocked"  # the final sync would fail, or has failed
MOVE_SENDING = "sending"  # the first attempt at the final sync is running


class VolumeMoveReport(Spec, frozen=True, kw_only=True):
    """Holds the primary's `phase` of a move. It applies while `target` and `since` equal those of the placement."""

    target: str = ""
    since: datetime = EPOCH
    phase: str = ""

    @classmethod
    def for_placement(cls, placement: VolumePlacement, phase: str) -> VolumeMoveReport:
        return cls(target=placement.move_target, since=placement.since, phase=phase)

    def applies_to(self, placement: VolumePlacement) -> bool:
        return self.target == placement.move_target and self.since == placement.since


class TimeoutChange(Spec, frozen=True, kw_only=True):
    """Records a shorter `failover_after` that the primary has not accepted yet. `at` identifies the change.

    `previous` is the longest timeout, in nanoseconds, under which the primary may still run its tasks.
    """

    at: datetime = EPOCH
    previous: int = 0


class FailoverWait(Spec, frozen=True, kw_only=True):
    """Records why a volume whose primary is unreachable has not failed over (manager/loops/volumes/failover_decision.py).

    - `timeout`: the longest failover timeout of the colocated volumes, in nanoseconds.
    - `blocker`: why no failover will follow, and what a user can do about it.
    - `awaited_node`: the ID of a replica's node that has only just connected.
    - `promising_node`: the ID of a replica's node that has promised the primary not to take over yet.
    - `extension_reason`: why `timeout` is longer than declared, as in "its syncs were failing".
    - `outdated_replicas`: the node IDs of the replicas that lack too many writes, by volume name, if that is the `blocker`.
    """

    timeout: int = 0
    blocker: str = ""
    awaited_node: str = ""
    promising_node: str = ""
    extension_reason: str = ""
    outdated_replicas: dict[str, str] = {}


class FailoverRequest(Spec, frozen=True, kw_only=True):
    """Records that a user has ended the wait for a primary that is cut off, so that the volume is treated as if it were down.

    - `node_id`: the node that the user chose, or "" if the user named only another volume of the group.
    - `empty`: that node has no data.
    - `due_at`: when the failover is expected. It is only shown to users, because no decision relies on the wall clock.
    """

    node_id: str = ""
    empty: bool = False
    due_at: datetime = EPOCH


class DivergedReplica(Spec, frozen=True, kw_only=True):
    """Describes a replica that was set aside because it has writes that the primary lacks (worker/volumes/history.py).

    `lineage` is the primary's, while `epoch` and `number` are those of the replica's snapshot.
    `forked_at` is the time of the last snapshot that both have, or EPOCH.
    """

    lineage: str = ""
    epoch: int = 0
    number: int = 0
    forked_at: datetime = EPOCH


class ReplicaLag(Spec, frozen=True, kw_only=True):
    """Holds the primary's report about a replica that may have fallen behind (worker/storage/replication/lag.py).

    - `at`: the replica may lack all writes from its snapshot until this time, or none if it is EPOCH. Both are on the primary's clock.
    - `is_failing`: its syncs have failed for longer than an outage of the primary would explain, and none has succeeded since.
    - `is_unreachable`: they fail because its node does not respond to the primary.
    - `booted_at`: when the primary's host booted, if this daemon has not synced the replica yet. Otherwise EPOCH.
    - `earlier_seconds`: set by the managers, to the lag that was last reported before `booted_at`.
    """

    at: datetime = EPOCH
    is_failing: bool = False
    is_unreachable: bool = False
    booted_at: datetime = EPOCH
    earlier_seconds: float = 0.0


class VolumeState(Spec, frozen=True, kw_only=True):
    """Holds a node's report about a volume. If all fields are defaults, the node has no data for it.

    - `epoch`: the placement epoch that the data belongs to.
    - `taken_at`: the time of a replica's snapshot; EPOCH on the primary.
    - `logical_time`: orders the snapshot instead of `taken_at` after the primary's clock was set back; otherwise EPOCH.
    - `size`: in bytes.
    - `preserved_volumes`: the names of volumes that hold data from an earlier epoch.
    - `diverged_replicas`: those of them that were replicas with newer data than the primary, by name.
    - `backed_up_at`: the start of the last successful backup.
    - `backup_started_at`, `backup_percent`: the start of the running backup (EPOCH if none) and its progress, in steps of 10.
    - `backup_waits_for`: the volume whose backup keeps this one's scheduled backup from starting.
    - `error`: from the last replication or backup.
    - `handoff_count`: set to the placement's `close_count` once the next primary has received all data of the closed volume.
    - `restarted`: the node has a replica, and has restarted since the primary last contacted it.
    - `slow_path`: the primary reads changed files in full, because it lacks reflinks or free space.
    - `sync_seconds`: the real time between syncs, or 0 if it is close to the configured interval.
    - `separate_sync_reason`: why the primary does not sync the volume together with the others of its writer.
    - `move`: set by the primary during a move.
    - `writer_killed_at`: when the primary last killed a task that fencing had suspended, in this epoch.
    - `accepted_timeout_change`: the `at` of the placement's `timeout_change`, once the primary fences its tasks by the new timeout.
    - `promise_seconds`: the node has promised the primary not to promote its replica, for at most this long.
    - `replica_lags`: set by the primary, by node ID. It omits the replicas that sync normally.
    """

    epoch: int = msgspec.field(name="Number", default=0)
    taken_at: datetime = msgspec.field(name="Taken", default=EPOCH)
    size: int = 0
    preserved_volumes: list[str] = msgspec.field(name="Aside", default_factory=list)
    backed_up_at: datetime = msgspec.field(name="BackedUp", default=EPOCH)
    backup_started_at: datetime = msgspec.field(name="Saving", default=EPOCH)
    backup_percent: int = msgspec.field(name="Saved", default=0)
    error: str = msgspec.field(name="Trouble", default="")
    handoff_count: int = msgspec.field(name="Handed", default=0)
    restarted: bool = False
    slow_path: bool = False
    sync_seconds: int = 0
    separate_sync_reason: str = ""
    move: VolumeMoveReport | None = None
    logical_time: datetime = EPOCH
    diverged_replicas: dict[str, DivergedReplica] = {}
    writer_killed_at: datetime | None = None
    accepted_timeout_change: datetime = EPOCH
    promise_seconds: int = 0
    backup_waits_for: str = ""
    replica_lags: dict[str, ReplicaLag] = {}

    def snapshot_order(self) -> tuple[int, datetime]:
        """Return a key that sorts replicas from the oldest data to the newest."""
        return self.epoch, max(self.taken_at, self.logical_time)


class VolumeLoss(Spec, frozen=True, kw_only=True):
    """Records that a volume continued without some or all of its data. It is reported until a user acknowledges it.

    - `cause`: a clause such as "node db1 was removed".
    - `node_id`, `node_name`: the node that held the abandoned data. The name outlives the node.
    - `epoch`: the placement epoch of the abandoned data.
    - `replica_taken_at`: the snapshot time of the replica that was promoted, or EPOCH if there was none.
    - `from_backup`: a backup with that snapshot time took the place of a replica.
    - `uses_other_data`: the volume did not start empty, but continued with data of an unknown age.
    - `backed_up_at`: the start of the last backup before the loss, or EPOCH.
    - `is_restored`: a user has restored a backup since the loss.
    - `diverged_replica`: the name of that set-aside volume, if the abandoned data was a replica. `epoch` is then 0.
    - `killed_writer`: the volume kept its data, but a task was killed before it could save its own. `epoch` is then 0.
    """

    at: datetime = EPOCH
    cause: str = ""
    node_id: str = ""
    node_name: str = ""
    epoch: int = 0
    replica_taken_at: datetime = EPOCH
    from_backup: bool = False
    backed_up_at: datetime = EPOCH
    is_restored: bool = False
    uses_other_data: bool = False
    diverged_replica: str = ""
    killed_writer: bool = False


class VolumePlacement(Object, frozen=True, kw_only=True):
    """Records a volume's placement. `primary` is the ID of the node that holds its data.

    - `epoch`: incremented whenever the primary changes, so data from a lower epoch is stale.
    - `lineage`: identifies the data (common/model/volume_copy.py). It is "" until the primary reports a volume.
    - `chosen`: a user made this node the primary. Whatever it holds, even nothing, becomes the volume.
    - `unverified`: the placement was restored from a cluster backup, and nodes that may have newer data have not connected yet.
    - `replicas`: the IDs of the nodes that should hold replicas.
    - `states`: each node's report, by node ID.
    - `move_target`: the ID of the replica node that is to become the primary.
    - `moves_for_shutdown`: the move is canceled unless it completes before the primary shuts down. Nodes do not receive this.
    - `closed`: no task may use the volume until the move completes. `close_count` counts how often it has been closed.
    - `since`: when the move started, or when the volume was closed for it.
    - `abort_reason`: why the last move was aborted.
    - `failed_targets`: the IDs of the nodes to which a move failed recently. Automatic moves avoid them.
    - `revert_to`: a set-aside volume on the next primary that replaces the current data. It is cleared once that node uses it.
    - `pending_removal`: the volume is being removed from all nodes. `lineage` then moves to `removed_lineage`.
    - `released`: tasks may start with an empty volume on another node (manager/loops/volumes/volume_failover.py).
    - `removed_primary`: the ID of the last primary that was removed from the cluster with the data. Releases before 0.9.0 did not set it.
    - `losses`: the unacknowledged data losses, oldest first (manager/state/volumes/volume_losses.py). Nodes receive only their epochs.
    - `former_mounts`: the service key, target and subpath of a project volume's mounts when its stack was last removed.
    - `path_history`, `path_services`: the PathHistory of a project volume whose path was renamed. Nodes do not receive them.
    - `writer_images`: the images that last wrote to it, with their digests. Nodes do not receive them.
    - `backed_up_at`: the start of the last backup that any primary reported. Nodes do not receive it.
    - `backups_by_node`: the same time, or EPOCH, for each of the latest primaries, newest last. Nodes do not receive it.
    - `owner`: set for an anonymous volume, which has a placement only while it moves (manager/loops/volumes/slot_volume_moves.py).
    - `retired`: that move has ended, and the placement remains only until the other nodes have dropped their copies.
    - `timeout_change`: set until the primary has accepted a shorter `failover_after`.
    - `failover_wait`: set while the primary is unreachable and the volume has not failed over. Nodes do not receive it.
    - `failover_request`: set until the volume fails over or the primary returns. Nodes do not receive it.
    - `unreachable_replicas`: since when the primary has not reached a replica's node that the managers do reach, by node ID. An entry
      outlives its replica for a while, so that the node is not chosen again. Nodes do not receive it.
    - `includes_inner_volumes`: applies whenever the volume starts empty (common/specs/inner_volumes.py). It never changes.
    - `addresses`: the peer host:port of these nodes. It is set only in assignments, never in the store.
    - `tracks_lineage`: the manager adopts the lineages and epochs that nodes report. It is also set only in assignments.
    """

    spec: VolumePlacementSpec
    primary: str = msgspec.field(name="NodeID", default="")
    epoch: int = msgspec.field(name="Number", default=1)
    lineage: str = ""
    chosen: bool = False
    unverified: bool = False
    replicas: list[str] = msgspec.field(name="Copies", default_factory=list)
    move_target: str = msgspec.field(name="Moving", default="")
    moves_for_shutdown: bool = False
    closed: bool = False
    close_count: int = msgspec.field(name="Closing", default=0)
    since: datetime = EPOCH
    abort_reason: str = msgspec.field(name="Note", default="")
    failed_targets: list[str] = []
    revert_to: str = ""
    pending_removal: bool = msgspec.field(name="Leaving", default=False)
    removed_lineage: str = ""
    released: bool = False
    removed_primary: str = ""
    states: dict[str, VolumeState] = {}
    losses: list[VolumeLoss] = []
    former_mounts: list[tuple[str, str, str]] = []
    path_history: list[str] = []
    path_services: list[str] = []
    writer_images: list[str] = []
    owner: AnonymousVolume | None = None
    retired: bool = False
    backed_up_at: datetime = EPOCH
    backups_by_node: dict[str, datetime] = {}
    addresses: dict[str, str] = {}
    tracks_lineage: bool = False
    includes_inner_volumes: bool = False
    timeout_change: TimeoutChange | None = None
    failover_wait: FailoverWait | None = None
    failover_request: FailoverRequest | None = None
    unreachable_replicas: dict[str, datetime] = {}

    @property
    def reboot_allowance(self) -> float:
        """Return the seconds for which the primary can renew its lease after the only manager has shut down cleanly."""
        return self.spec.failover_after / SECOND * (OUTAGE_TIMEOUT_FACTOR - 1)

    @property
    def failover_timeout(self) -> int:
        """Return the nanoseconds of silence after which the primary has stopped its tasks, or FAILOVER_NEVER."""
        previous = self.timeout_change.previous if self.timeout_change else 0
        return max(self.spec.failover_after, previous)
