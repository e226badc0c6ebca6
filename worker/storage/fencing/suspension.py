"""Decides what happens to a suspended writer. This module has no clock and no I/O.

A frozen process cannot write, so it may outlive its lease. It may run again only if no other node can have written in the meantime.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import Enum, auto

from common.model import VolumePlacement
from worker.storage.fencing.deadlines import VolumeLeaseClock

# placement ID and epoch by volume name; the ID distinguishes a volume that was removed and created again
VolumeEpochs = Mapping[str, tuple[str, int]]


class SuspensionVerdict(Enum):
    HOLD = auto()
    RESUME = auto()
    KILL = auto()


def record_epochs(placements: Iterable[VolumePlacement]) -> dict[str, tuple[str, int]]:
    return {placement.spec.name: (placement.id, placement.epoch) for placement in placements}


def judge_suspension(
    epochs: VolumeEpochs,
    placements: Mapping[str, VolumePlacement],
    lease_clock: VolumeLeaseClock,
    *,
    node_id: str,
    confirmed: bool,
    fresh_after: float,
) -> SuspensionVerdict:
    """Judge a writer that was frozen at `epochs`.

    `confirmed` is whether a manager sent the placements, because those on disk may be incomplete. A renewal counts only if it was
    requested after `fresh_after`.
    """
    current = [placements[name] for name in epochs if name in placements]
    owned = [placement for placement in current if placement.primary == node_id and not placement.pending_removal]
    if not owned or record_epochs(owned) != epochs:
        return SuspensionVerdict.KILL if confirmed else SuspensionVerdict.HOLD
    if lease_clock.lease_start(owned) > fresh_after:
        return SuspensionVerdict.RESUME
    return SuspensionVerdict.HOLD
