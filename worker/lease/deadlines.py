"""When tasks have to end that use a volume with copies. Pure: no clock, no disk.

A volume's `after` is how long its home may be silent before a copy takes its place. The managers count from when they heard the home last,
the home from when it sent that: so it is done with everything MARGIN seconds before anybody else can begin.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from common.model import SECOND, VolumeHome

SAFETY_MARGIN = 5.0  # seconds between the end of the old tasks and the start of new ones


def select_leased_volumes(homes: Mapping[str, VolumeHome], node_id: str) -> dict[str, VolumeHome]:
    """Those whose place another node could take: their home is here, and there are copies."""
    return {name: home for name, home in homes.items() if home.node_id == node_id and home.copies}


def lease_duration(homes: Iterable[VolumeHome]) -> float:
    """Seconds for which somebody with all these volumes may go on after the last sign of life that the managers know of."""
    return min(home.spec.after / SECOND for home in homes) - SAFETY_MARGIN


def stop_signal_delay(span: float, grace: float) -> float:
    """After how many of them it has to begin its end. It has its grace period for it, but never more than half of the time."""
    return span - min(grace if grace >= 0 else span, span / 2)


class LeaseClock:
    """Since when the time of volumes counts, by CLOCK_BOOTTIME in seconds: from the newest sign of life that the leader surely knows of, or
    from when all who have copies of a volume were asked to wait, and promised. 0: nobody has said anything yet.

    That a manager tells of a home says nothing: what it sent may have waited for this node for an hour.
    """

    def __init__(self, managers: float = 0.0) -> None:
        self.last_acked_heartbeat = managers
        self._promise_times: dict[tuple[str, int], float] = {}  # by name and number of the home

    def record_promises(self, home: VolumeHome, asked: float) -> None:
        self._promise_times[home.spec.name, home.number] = asked

    def lease_start(self, homes: Iterable[VolumeHome]) -> float:
        return min(
            max(self.last_acked_heartbeat, self._promise_times.get((home.spec.name, home.number), 0.0))
            for home in homes
        )
