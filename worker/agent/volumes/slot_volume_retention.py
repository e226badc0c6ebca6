"""Records how a slot's tasks use its anonymous volumes, and deletes those that common/volume_retention.py selects.

The facts are labels on the volumes, because they must outlive the containers.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

import structlog

from common import volume_retention
from common.errors import Conflict, NotFound
from common.model import Task
from common.volume_retention import SlotVolume
from worker.agent.containers.naming import TASK_NAME_LABEL
from worker.agent.volumes.anonymous_volumes import SLOT_LABEL, SUPERSEDED_LABEL, is_renewed
from worker.engine.container.container import SERVICE_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.engine.spec.mounts import MOUNT_PATH_LABEL, InheritedStorage
from worker.host.locks import KeyedLocks
from worker.volumes.base import ANONYMOUS_LABEL, VolumeInfo
from worker.volumes.local import LocalVolumeStore

log = structlog.get_logger()

ATTACHED_SLOT_LABEL = "shoal.attached-slot"  # overrides SLOT_LABEL; empty while the volume is detached
SERIES_LABEL = "shoal.start-first.series"
PREDECESSOR_LABEL = "shoal.start-first.predecessor"
CRASHED_LABEL = "shoal.start-first.crashed"
_DETACHED_LABELS = {ATTACHED_SLOT_LABEL: "", SERIES_LABEL: None, PREDECESSOR_LABEL: None, CRASHED_LABEL: None}


class SlotVolumeRetention:
    def __init__(self, containers: ContainerManager, volumes: LocalVolumeStore) -> None:
        self._containers = containers
        self._volumes = volumes
        self._slot_locks = KeyedLocks()

    async def recover(self) -> None:
        """Catch up after a daemon restart, which makes exited containers hold their volumes again."""
        by_slot = {_slot_of(container): container for container in self._containers.list() if _mounts(container)}
        for container in by_slot.values():
            await self.record_use(container)

    async def record_creation(self, container: Container, task: Task, inherited: InheritedStorage | None) -> None:
        """Add each volume that is new only because the predecessor still runs to the series of the predecessor's volume."""
        if inherited is None or not _mounts(container):
            return
        slot = _slot_of(container)
        running = (other for other in self._list_containers(slot) if other.is_alive)
        in_use = {path: self._volumes.get(name) for other in running for path, name in _mounts(other).items()}

        for path, name in _mounts(container).items():
            if path in inherited.names or path not in in_use:
                continue
            predecessor = in_use[path]
            if not is_renewed(predecessor, task):
                series = read_slot_volume(predecessor).series
                await self._update_labels(name, {SERIES_LABEL: series, PREDECESSOR_LABEL: predecessor.name})

    async def record_use(self, container: Container, *, is_starting: bool = False) -> None:
        """Update the facts about the volumes of the container's slot. A slot in which nothing runs detaches nothing."""
        slot = _slot_of(container)
        if not slot or not (_mounts(container) or self._list_attached(slot)):
            return
        async with self._slot_locks[slot]:
            containers = self._list_containers(slot)
            running = [other for other in containers if other.is_alive or (is_starting and other is container)]
            await self._record_crashes(slot, containers)
            if running:
                await self._record_superseded(slot, running)
                await self._record_attachments(slot, _mounted_names(running))
                needed = _mounted_names(running)
            else:
                needed = {volume.name for volume in self._list_attached(slot)}

            # An exited task never runs again, so its container must not block the deletion of a volume that the slot has left.
            for exited in (other for other in containers if other.state.status == "exited"):
                for name in _mounted_names([exited]) - needed:
                    await self._volumes.release(name, exited.id)

    async def trim(self, container: Container) -> None:
        """Delete the expired start-first leftovers of the container's slot."""
        await self.record_use(container)
        if not _mounts(container):
            return
        slot = _slot_of(container)
        mounted = _mounted_names(other for other in self._list_containers(slot) if other.is_alive)
        for name in volume_retention.select_expired_volumes(self._list_attached(slot), mounted):
            await self._delete_if_unused(name)

    async def remove_container(self, container: Container) -> None:
        await self.record_use(container)
        await self._containers.remove(container.id, force=True, volumes=True)
        await self.trim(container)
        for name in _mounted_names([container]):
            with suppress(NotFound):
                volume = read_slot_volume(self._volumes.get(name))
                if volume_retention.is_deleted_with_container(volume, is_empty=self._volumes.is_empty(name)):
                    await self._delete_if_unused(name)

    async def _record_crashes(self, slot: str, containers: Sequence[Container]) -> None:
        crashed = _mounted_names(filter(_has_crashed, containers))
        for volume in self._list_attached(slot):
            if volume.predecessor and volume.name in crashed and not volume.has_crashed:
                await self._update_labels(volume.name, {CRASHED_LABEL: ""})

    async def _record_superseded(self, slot: str, running: Sequence[Container]) -> None:
        """Mark the volumes that others have replaced. After a failed start-first update, that is the newer one."""
        mounted = _mounted_names(running)
        paths = {path for container in running for path in _mounts(container)}
        for info in self._volumes.list():
            labels = info.labels or {}
            if info.name in mounted:
                if SUPERSEDED_LABEL in labels:
                    await self._update_labels(info.name, {SUPERSEDED_LABEL: None})
            elif (
                _attached_slot(info) == slot
                and labels.get(MOUNT_PATH_LABEL) in paths
                and SUPERSEDED_LABEL not in labels
            ):
                await self._update_labels(info.name, {SUPERSEDED_LABEL: ""})

    async def _record_attachments(self, slot: str, mounted: set[str]) -> None:
        for name in mounted - {volume.name for volume in self._list_attached(slot)}:
            await self._update_labels(name, {**_DETACHED_LABELS, ATTACHED_SLOT_LABEL: slot})
        for name in volume_retention.select_detached_volumes(self._list_attached(slot), mounted):
            await self._update_labels(name, _DETACHED_LABELS)

    def _list_containers(self, slot: str) -> list[Container]:
        matches = (container for container in self._containers.list() if _slot_of(container) == slot)
        return sorted(matches, key=lambda container: container.record.created)

    def _list_attached(self, slot: str) -> list[SlotVolume]:
        """Return the slot's volumes, oldest first."""
        matches = (info for info in self._volumes.list() if _attached_slot(info) == slot)
        return [read_slot_volume(info) for info in sorted(matches, key=lambda info: info.created_at)]

    async def _update_labels(self, name: str, changes: Mapping[str, str | None]) -> None:
        try:
            with suppress(NotFound):
                await self._volumes.update_labels(name, changes)
        except OSError as error:  # tasks must start and stop on a full disk too
            log.warning("failed to save the labels of a volume", volume=name, error=str(error))

    async def _delete_if_unused(self, name: str) -> None:
        try:
            with suppress(NotFound, Conflict):
                await self._volumes.remove(name)
        except OSError as error:
            log.warning("failed to remove a superseded volume", volume=name, error=str(error))


def read_slot_volume(info: VolumeInfo) -> SlotVolume:
    labels = info.labels or {}
    return SlotVolume(
        name=info.name,
        slot=_attached_slot(info),
        series=labels.get(SERIES_LABEL, info.name),
        predecessor=labels.get(PREDECESSOR_LABEL, ""),
        has_crashed=CRASHED_LABEL in labels,
    )


def _attached_slot(info: VolumeInfo) -> str:
    labels = info.labels or {}
    if ANONYMOUS_LABEL not in labels:
        return ""
    return labels.get(ATTACHED_SLOT_LABEL, labels.get(SLOT_LABEL, ""))


def _slot_of(container: Container) -> str:
    """Return the slot of the container's task in the format of SLOT_LABEL, or ""."""
    labels = container.labels
    parts = labels.get(TASK_NAME_LABEL, "").split(".")
    return f"{labels[SERVICE_LABEL]}.{parts[-2]}" if SERVICE_LABEL in labels and len(parts) > 2 else ""


def _mounts(container: Container) -> dict[str, str]:
    """Return, by mount path, the container's anonymous volumes that outlive it."""
    points = (point for point in container.record.mounts if {SLOT_LABEL, ANONYMOUS_LABEL} <= point.labels.keys())
    return {point.destination: point.name for point in points}


def _mounted_names(containers: Iterable[Container]) -> set[str]:
    return {name for container in containers for name in _mounts(container).values()}


def _has_crashed(container: Container) -> bool:
    state = container.state
    return state.exit_code != 0 and not (state.manually_stopped or state.stopped_by_shutdown)
