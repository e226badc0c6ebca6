"""Decides whether a stack's volume is deleted. Managers and workers gather the facts, call this module and act on the result.

Shoal keeps the data that Docker Compose keeps. A missing fact therefore always means that the volume stays.

**Anonymous volumes** of scheduled runs, one-off runs and Swarm services are deleted with their container. Any other is *attached*
to a slot, until the slot runs without it because its mount, the image's VOLUME or `up -V` changed that. It is then *detached*, and
only a user deletes its data. A task that starts next to its predecessor (start-first) cannot share its volume, and gets a new one in
the same *series*. A series is attached or detached as a whole. While attached, it keeps its first volume, its newest two, and those
back to the last good task's. Detaching dissolves the series, so that none of its volumes is trimmed later.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from common.compose.runtime_policy import runtime_policy
from common.model import Task

NEWEST_VOLUMES_KEPT = 2  # of each series


class SlotVolume(NamedTuple):
    """Holds a node's facts about an anonymous volume that outlives its container."""

    name: str
    slot: str  # to which it is attached, or ""
    series: str  # the name of the first volume, which may be this one
    predecessor: str = ""  # the volume that was still in use when this one was created
    has_crashed: bool = False  # a task that used it exited with an error


def keeps_anonymous_volumes(task: Task) -> bool:
    """Return whether the task's anonymous volumes outlive its container."""
    return runtime_policy(task.service_annotations).retains_data and not task.fresh


def select_detached_volumes(volumes: Sequence[SlotVolume], mounted: Collection[str]) -> list[str]:
    """Return the volumes that a slot has left behind, given those that its running tasks mount."""
    current_series = {volume.series for volume in volumes if volume.name in mounted}
    return [volume.name for volume in volumes if volume.series not in current_series]


def select_expired_volumes(oldest_first: Sequence[SlotVolume], mounted: Collection[str]) -> list[str]:
    """Return the start-first leftovers of a slot that are deleted, given the volumes that its running tasks mount."""
    expired = []
    for first in {volume.series for volume in oldest_first if volume.name in mounted}:
        series = {volume.name: volume for volume in oldest_first if volume.series == first}
        kept = {first, *list(series)[-NEWEST_VOLUMES_KEPT:], *mounted}
        for name in series.keys() & mounted:
            kept.update(_trace_to_last_good_volume(series, name))
        expired += [name for name in series if name not in kept]
    return expired


def _trace_to_last_good_volume(series: Mapping[str, SlotVolume], name: str) -> Iterator[str]:
    remaining = dict(series)
    volume = remaining.pop(name)
    while volume.predecessor in remaining:
        volume = remaining.pop(volume.predecessor)
        yield volume.name
        if not volume.has_crashed:
            return


def is_deleted_with_container(volume: SlotVolume, *, is_empty: bool) -> bool:
    return is_empty and not volume.slot


def is_kept_for_service(volume: SlotVolume) -> bool:
    """Return whether `volume prune` keeps the volume while its service exists."""
    return bool(volume.slot)
