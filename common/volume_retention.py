"""Decides whether a stack's volume is deleted. Managers and workers gather the facts, call this module and act on the result.

Shoal keeps the data that Docker Compose keeps. A missing fact therefore always means that the volume stays.

**Anonymous volumes** of scheduled runs, one-off runs and Swarm services are deleted with their container. Any other is *attached*
to a slot, until the slot runs without it because its mount, the image's VOLUME or `up -V` changed that. It is then *detached*, and
only a user deletes its data. A task that starts next to its predecessor (start-first) cannot share its volume, and gets a new one in
the same *series*. A series is attached or detached as a whole. While attached, it keeps its first volume, its newest two, and those
back to the last good task's. Detaching dissolves the series, so that none of its volumes is trimmed later.

**`volume prune`** keeps attached volumes. Without -a, it also keeps the data that a rollback or a returning service would get back.

**`down -v` with files** sends a `VolumeScope`. It deletes the named volumes that the files' enabled services mount, unless a service
that Compose would leave mounts them too. One of an inactive profile does not count if it has exited and an enabled service writes
to the volume. One of other compose files counts even with --remove-orphans. It also deletes, like `rm -v`, the anonymous volumes that
are attached to the current slots of the enabled services, on each slot's latest node. Orphans keep theirs even with --remove-orphans.
If the files fail to load, so does the command.

**Without files**, the deployed stack's named volumes and all of its anonymous ones are deleted. In both cases,
external volumes, project paths and volumes that a remaining service needs stay.

**Removing a preview** deletes every volume that its tasks created: named, anonymous, project paths, and the copies that moves left.
They are selected by the preview's ID, never by name. The managers request this only once no other stack needs any of them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from common.compose.runtime_policy import runtime_policy
from common.specs.volume_names import matches_mount_source

if TYPE_CHECKING:
    from common.model import Task
    from common.model.compose_import import ComposeImport

NEWEST_VOLUMES_KEPT = 2  # of each series


class VolumeScope(NamedTuple):
    """Describes the files and profiles of a removal. All names are full names."""

    services: Sequence[str] = ()  # those that are enabled, and selected if the command names any
    inactive_services: Sequence[str] = ()
    volumes: Sequence[str] = ()  # those that these services mount, except external ones
    removes_orphans: bool = False
    other_services: Sequence[str] = ()  # those that the files do not cover

    def as_json(self) -> dict[str, Any]:
        return {
            "Services": [*self.services],
            "InactiveServices": [*self.inactive_services],
            "Volumes": [*self.volumes],
            "RemovesOrphans": self.removes_orphans,
            "OtherServices": [*self.other_services],
        }


class NamedVolume(NamedTuple):
    """Holds the facts about a named volume of a stack that is being removed."""

    name: str
    services: Sequence[str] = ()  # the deployed services that mount it
    is_external: bool = False
    is_project_path: bool = False
    is_needed: bool = False  # by a service or another stack that stays
    exited_services: Sequence[str] = ()
    writers: Sequence[str] = ()  # the deployed services whose mount is not read-only


class SlotVolume(NamedTuple):
    """Holds a node's facts about an anonymous volume that outlives its container."""

    name: str
    slot: str  # to which it is attached, or ""
    series: str  # the name of the first volume, which may be this one
    predecessor: str = ""  # the volume that was still in use when this one was created
    has_crashed: bool = False  # a task that used it exited with an error


def deletes_named_volume(volume: NamedVolume, scope: VolumeScope | None) -> bool:
    if volume.is_external or volume.is_project_path or volume.is_needed:
        return False
    if scope is None:
        return True
    is_selected = any(matches_mount_source(source, volume.name) for source in scope.volumes)
    return is_selected and not any(_protects_volume(service, volume, scope) for service in volume.services)


def _protects_volume(service: str, volume: NamedVolume, scope: VolumeScope) -> bool:
    if service in scope.services:
        return False
    if service in scope.inactive_services:
        is_written = any(writer in scope.services for writer in volume.writers)
        return service not in volume.exited_services or not is_written
    return service in scope.other_services or not scope.removes_orphans


def deletes_attached_volumes(service: str, scope: VolumeScope | None) -> bool:
    """Return whether a service that is removed with -v loses the anonymous volumes that are attached to it."""
    return scope is None or service in scope.services


def is_deleted_with_slots(volume: SlotVolume, slots: Collection[str]) -> bool:
    return volume.slot in slots


def describe_kept_named_volumes(names: Sequence[str]) -> str:
    return f"keeping other volumes of the stack: to delete them, run `shoal volume rm --cluster {' '.join(names)}`"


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


def can_return_to_service(*, is_superseded: bool, is_empty: bool) -> bool:
    """Return whether `volume prune` without -a keeps an unused volume that a service can still inherit."""
    return not is_superseded and not is_empty


def is_deleted_with_import(import_id: str, service_id: str, reverted: ComposeImport) -> bool:
    """Return whether reverting an import deletes a volume, given the IDs of the import or service that created it."""
    return import_id == reverted.id or service_id in reverted.services.values()


def is_deleted_with_preview(creator_id: str, removed_id: str) -> bool:
    """Return whether removing a preview deletes a volume, given the ID of the preview that created it, or ""."""
    return bool(creator_id) and creator_id == removed_id
