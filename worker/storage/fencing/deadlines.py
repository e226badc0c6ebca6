"""Computes fencing deadlines for tasks that write to replicated volumes. This module has no clock and no I/O.

A volume's `after` is its failover timeout. Managers count it from when they received the last heartbeat, and the primary from
when it sent that heartbeat. The primary's tasks are therefore dead at least SAFETY_MARGIN seconds before a replica can be
promoted.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from common.model import SECOND, VolumeHome

SAFETY_MARGIN = 5.0  # seconds between fencing and the earliest failover


def select_leased_volumes(homes: Mapping[str, VolumeHome], node_id: str) -> dict[str, VolumeHome]:
    """Return the volumes that could fail over: those that have replicas and whose primary is `node_id`."""
    return {name: home for name, home in homes.items() if home.node_id == node_id and home.copies}


def lease_duration(homes: Iterable[VolumeHome]) -> float:
    """Return how many seconds a task that uses all these volumes may run after the last acknowledged heartbeat."""
    return min(home.spec.after / SECOND for home in homes) - SAFETY_MARGIN


def stop_signal_delay(span: float, grace: float) -> float:
    """Return how many seconds into the lease the stop signal is due. The grace period is capped at half of the lease."""
    return span - min(grace if grace >= 0 else span, span / 2)


class LeaseClock:
    """Tracks when each volume's lease was last renewed, in CLOCK_BOOTTIME seconds (0 if never).

    A lease starts at the send time of the newest heartbeat that the leader acknowledged, or of the newest request that all
    replica nodes granted. Receiving an assignment does not renew it, because the message may have been delayed arbitrarily.
    """

    def __init__(self, managers: float = 0.0) -> None:
        self.last_acked_heartbeat = managers
        self._promise_times: dict[tuple[str, int], float] = {}  # by volume name and epoch

    def record_promises(self, home: VolumeHome, asked: float) -> None:
        self._promise_times[home.spec.name, home.number] = asked

    def lease_start(self, homes: Iterable[VolumeHome]) -> float:
        return min(
            max(self.last_acked_heartbeat, self._promise_times.get((home.spec.name, home.number), 0.0))
            for home in homes
        )
