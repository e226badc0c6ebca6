"""Holds what a node keeps in memory about each volume that it replicates."""

from __future__ import annotations

from dataclasses import dataclass, field

from common.model.volume_placement import VolumeMoveReport
from worker.storage.replication.lag import ReplicaLagTracker
from worker.storage.replication.sync import VolumeSyncHistory


@dataclass
class PrimaryVolumeState:
    """Tracks the syncs of one volume since the daemon started. SyncGroup holds what it shares with other volumes."""

    history: VolumeSyncHistory = field(default_factory=VolumeSyncHistory)
    frozen_seconds: float | None = None  # total; None until a sync has run
    size: int = 0  # bytes
    error: str = ""  # of the last sync, promotion or demotion
    move: VolumeMoveReport = field(default_factory=VolumeMoveReport)
    lags: ReplicaLagTracker = field(default_factory=ReplicaLagTracker)
