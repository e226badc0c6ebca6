"""Tracks which of a volume's replicas have fallen behind, so that managers can judge a failover once the primary is silent.

This module has no clock and no I/O. Each change to its report costs a Raft write, so it omits the replicas that sync normally.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.model import EPOCH, VolumePlacement
from common.model.volume_placement import ReplicaLag
from worker.storage.replication.change_check import DirectoryTreeSignature

LAG_POLL_INTERVAL = 5.0  # seconds between calls of `update`
# The primary's own outage also breaks its syncs, and must not prolong the failover that follows. Its links may fail a few seconds
# apart, and it keeps reporting for a minute after its disk has failed (worker/disk/hangs.py).
OVERDUE_AFTER = 15.0  # seconds without a completed sync, after which those to an unreachable node count as failing
FAILING_AFTER = 90.0  # likewise for any other error
_MIN_REFRESH_INTERVAL = 10.0  # seconds
_REFRESH_RATIO = 0.1  # of the lag
_CLOCK_TOLERANCE = timedelta(seconds=1)


@dataclass
class _Replica:
    """Records the progress of one replica's syncs. All times are seconds since boot."""

    synced_at: float  # the start of the last successful sync, or of the tracking
    has_synced: bool = False
    signature: DirectoryTreeSignature | None = None  # of the volume, if that sync found it idle
    pending_since: float = math.inf  # the start of the first attempt since then
    refreshed_at: float = -math.inf


class ReplicaLagTracker:
    """Tracks how far a volume's replicas are behind their primary.

    `report` holds the value of `VolumeState.replica_lags`. It is replaced, and never changed in place.
    """

    def __init__(self) -> None:
        self.report: dict[str, ReplicaLag] = {}
        self._replicas: dict[str, _Replica] = {}  # by node ID

    def set_placement(self, placement: VolumePlacement | None, now: float, wall_time: datetime) -> None:
        """Track each node that has or should have a replica. Pass None unless this node is the primary.

        A replica is reported until its first sync, because it may have fallen behind before this daemon started.
        """
        node_ids = {*placement.replicas, *placement.states} - {placement.primary} if placement else set()
        unsynced = ReplicaLag(at=wall_time, booted_at=_compute_boot_time(now, wall_time))
        added = dict.fromkeys(node_ids - self._replicas.keys(), unsynced)
        self.report = {id: lag for id, lag in self.report.items() if id in node_ids} | added
        self._replicas = {id: self._replicas.get(id) or _Replica(now, refreshed_at=now) for id in node_ids}

    def record_attempt(self, node_ids: Iterable[str], now: float) -> None:
        for replica in filter(None, map(self._replicas.get, node_ids)):
            replica.pending_since = min(replica.pending_since, now)

    def record_success(self, node_ids: Iterable[str], started: float, signature: DirectoryTreeSignature | None) -> None:
        updated = self._replicas.keys() & node_ids
        for node_id in updated:
            self._replicas[node_id] = _Replica(started, has_synced=True, signature=signature)
        self.report = {id: lag for id, lag in self.report.items() if id not in updated}

    def needs_signature(self, placement: VolumePlacement, now: float) -> bool:
        """Return whether a replica is overdue, but may still have all writes."""
        return any(each.signature and _is_overdue(each, placement, now) for each in self._replicas.values())

    def update(
        self,
        placement: VolumePlacement,
        now: float,
        wall_time: datetime,
        *,
        unreachable: Container[str],
        failed: Container[str],
        signature: DirectoryTreeSignature | None = None,
    ) -> bool:
        """Refresh the report, and return whether it has changed. `signature` is the volume's current one, if it is known."""
        report = {}
        for node_id, replica in self._replicas.items():
            if not _is_overdue(replica, placement, now):
                continue

            previous = self.report.get(node_id, ReplicaLag())
            written_at = previous.at
            refresh_interval = max(_MIN_REFRESH_INTERVAL, (now - replica.synced_at) * _REFRESH_RATIO)
            if signature is not None and signature == replica.signature:
                written_at = EPOCH
            elif now >= replica.refreshed_at + refresh_interval:
                written_at = wall_time
                previous = _with_corrected_boot_time(previous, now, wall_time)
                replica.refreshed_at = now

            pending = now - replica.pending_since
            is_unreachable = node_id in unreachable and pending >= OVERDUE_AFTER
            is_failing = previous.is_failing or is_unreachable or (node_id in failed and pending >= FAILING_AFTER)
            report[node_id] = replace(previous, at=written_at, is_failing=is_failing, is_unreachable=is_unreachable)

        has_changed = report != self.report
        self.report = report
        return has_changed


def _compute_boot_time(uptime: float, wall_time: datetime) -> datetime:
    return wall_time - timedelta(seconds=uptime)


def _with_corrected_boot_time(lag: ReplicaLag, now: float, wall_time: datetime) -> ReplicaLag:
    """Follow a clock that was set back, as is common after a boot. The managers would otherwise subtract the step from the lag."""
    booted_at = _compute_boot_time(now, wall_time)
    if booted_at < lag.booted_at - _CLOCK_TOLERANCE:
        return replace(lag, booted_at=booted_at)
    return lag


def _is_overdue(replica: _Replica, placement: VolumePlacement, now: float) -> bool:
    if not replica.has_synced or now - replica.pending_since >= OVERDUE_AFTER:
        return True
    return now - replica.synced_at > placement.spec.max_lag.total_seconds()
