"""Holds what a node keeps in memory about each volume that it replicates."""

from __future__ import annotations

import asyncio
from collections.abc import Container
from dataclasses import dataclass, field

from common.model.volume_placement import VolumeMoveReport
from worker.storage.replication.catch_up_group import CatchUpGroup
from worker.storage.replication.lag import ReplicaLagTracker
from worker.storage.replication.schedule import VolumeSyncSchedule
from worker.storage.replication.sync import VolumeSyncHistory


@dataclass
class PrimaryVolumeState:
    """Tracks the syncs of one volume since the daemon started."""

    schedule: VolumeSyncSchedule = field(default_factory=VolumeSyncSchedule)
    wakeup: asyncio.Event = field(default_factory=asyncio.Event)  # wakes the volume's sync loop
    history: VolumeSyncHistory = field(default_factory=VolumeSyncHistory)
    frozen_seconds: float | None = None  # total; None until a sync has run
    size: int = 0  # bytes
    error: str = ""  # of the last sync, promotion or demotion
    failed_replicas: dict[str, Exception] = field(default_factory=dict)  # of the last attempt, by node ID
    deferred_replicas: set[str] = field(default_factory=set)  # likewise; their catch-ups report the result
    move: VolumeMoveReport = field(default_factory=VolumeMoveReport)
    catch_ups: CatchUpGroup | None = None  # while the sync loop runs
    catch_up_errors: dict[str, str] = field(default_factory=dict)  # by node ID, until its replica is updated
    unreachable_replicas: Container[str] = ()  # the node IDs, which the sync loop keeps current
    lags: ReplicaLagTracker = field(default_factory=ReplicaLagTracker)

    def is_catching_up(self, node_id: str) -> bool:
        return self.catch_ups is not None and self.catch_ups.is_busy(node_id)

    def record_reconnection(self) -> None:
        self.schedule.record_reconnection()
        self.wakeup.set()

    def describe_errors(self) -> str:
        return "; ".join(filter(None, [self.error, *self.catch_up_errors.values()]))
