"""Computes fencing deadlines for tasks that write to replicated volumes. This module has no clock and no I/O.

Managers count a volume's `failover_after` from when they received the last heartbeat. The primary counts from when it sent that
heartbeat, so its tasks are dead at least SAFETY_MARGIN seconds before a replica can be promoted.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from common.model import SECOND, VolumePlacement

SAFETY_MARGIN = 5.0  # seconds between fencing and the earliest failover


def select_leased_volumes(placements: Mapping[str, VolumePlacement], node_id: str) -> dict[str, VolumePlacement]:
    """Return the volumes that could fail over automatically from `node_id`."""
    return {
        name: placement
        for name, placement in placements.items()
        if placement.primary == node_id and placement.replicas and not placement.spec.has_manual_failover
    }


def volume_lease_duration(placements: Iterable[VolumePlacement]) -> float:
    """Return how many seconds a task that uses all these volumes may run after the last acknowledged heartbeat."""
    return min(placement.spec.failover_after / SECOND for placement in placements) - SAFETY_MARGIN


def fencing_stop_signal_delay(duration: float, grace: float) -> float:
    """Return how many seconds into the lease the stop signal is due. The grace period is capped at half of the lease."""
    return duration - min(grace if grace >= 0 else duration, duration / 2)


class VolumeLeaseClock:
    """Tracks when each volume's lease was last renewed, in CLOCK_BOOTTIME seconds (0 if never).

    A lease starts at the send time of the newest heartbeat that the leader acknowledged, or of the newest request that all
    replica nodes granted. Receiving an assignment does not renew it, because the message may have been delayed arbitrarily.
    """

    def __init__(self, last_acked_heartbeat: float = 0.0) -> None:
        self.last_acked_heartbeat = last_acked_heartbeat
        self._promise_times: dict[tuple[str, int], float] = {}  # by volume name and epoch

    def renew_from_replica_promises(self, placement: VolumePlacement, sent_at: float) -> None:
        self._promise_times[placement.spec.name, placement.epoch] = sent_at

    def lease_start(self, placements: Iterable[VolumePlacement]) -> float:
        return min(
            max(self.last_acked_heartbeat, self._promise_times.get((placement.spec.name, placement.epoch), 0.0))
            for placement in placements
        )
