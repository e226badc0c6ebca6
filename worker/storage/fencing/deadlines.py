"""Computes fencing deadlines for tasks that write to replicated volumes. This module has no clock and no I/O.

Managers count a volume's `failover_after` from when they received the last heartbeat. The primary counts from when it sent that
heartbeat, so its tasks are dead at least SAFETY_MARGIN seconds before a replica can be promoted.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime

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


def seconds_until_stop(lease_start: float, stop_after: float, now: float) -> float:
    """Return the seconds until a task's stop signal is due. A task may start only while this is positive."""
    if not lease_start:
        return 0.0  # never renewed; as a time, 0 is recent after a boot
    return lease_start + stop_after - now


class VolumeLeaseClock:
    """Tracks when each volume's lease was last renewed, in CLOCK_BOOTTIME seconds (0 if never).

    A lease starts at the send time of the newest heartbeat that the leader acknowledged, or of the newest request that all
    replica nodes granted. Receiving an assignment does not renew it, because the message may have been delayed arbitrarily.
    """

    def __init__(self, last_acked_heartbeat: float = 0.0) -> None:
        self.last_acked_heartbeat = last_acked_heartbeat
        # (send time, promised seconds), by volume name and epoch
        self._promises: dict[tuple[str, int], tuple[float, float]] = {}

    def renew_from_replica_promises(self, placement: VolumePlacement, sent_at: float) -> None:
        self._promises[placement.spec.name, placement.epoch] = (sent_at, placement.spec.failover_after / SECOND)

    def lease_start(self, placements: Iterable[VolumePlacement]) -> float:
        """Return the start of a lease on all these volumes. Without any, only heartbeats renew it."""
        return max(self.last_acked_heartbeat, min(map(self._promised_start, placements), default=0.0))

    def _promised_start(self, placement: VolumePlacement) -> float:
        """Return the start of a lease that ends with the replicas' promises, which a longer timeout does not extend."""
        sent_at, promised = self._promises.get((placement.spec.name, placement.epoch), (0.0, 0.0))
        return sent_at - max(placement.spec.failover_after / SECOND - promised, 0.0)


def select_acceptable_timeout_changes(
    placements: Mapping[str, VolumePlacement], node_id: str, lease_clock: VolumeLeaseClock, *, has_suspended: bool
) -> dict[str, datetime]:
    """Return, by volume name, the timeout changes that this node may accept once the watchdog has the deadlines for `placements`.

    Tasks have no deadline before the first renewal, and a suspended one could still be thawed for a stop until its old deadline.
    """
    if has_suspended:
        return {}
    leased = select_leased_volumes(placements, node_id)
    return {
        name: placement.timeout_change.at
        for name, placement in placements.items()
        if placement.timeout_change and placement.primary == node_id
        if name not in leased or lease_clock.lease_start([placement])
    }
