"""Passes the data of a `shoal up` task to its successor on the same node, as `docker compose` does.

Anonymous volumes outlive their containers and are labeled with their slot. If the spec is unchanged, the successor also inherits the
container's writable layer. Two tasks never share this data: a task that starts while its predecessor is still running inherits
only detached volumes. A task that is only prepared in the meantime inherits all volumes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress

from common.compose.names import STACK_LABEL
from common.errors import NotFound
from common.model import Task, TaskState, VolumePlacement
from common.preview_data import preview_labels
from common.protocol.wire import Assignments
from common.volume_inheritance import can_inherit, renewed_version
from common.volume_retention import keeps_anonymous_volumes
from worker.agent.containers.naming import TASK_NAME_LABEL
from worker.agent.containers.slot_hostname import derive_slot_hostname
from worker.agent.containers.templates import service_name
from worker.engine.container.container import SERVICE_LABEL, SERVICE_NAME_LABEL, TASK_LABEL, Container
from worker.engine.container.record import MountPoint
from worker.engine.containers import ContainerManager
from worker.engine.spec.mounts import MOUNT_PATH_LABEL, InheritedStorage
from worker.volumes.base import ANONYMOUS_LABEL, VolumeInfo
from worker.volumes.local import LocalVolumeStore

# the owning slot, and the service version at creation
SLOT_LABEL, VERSION_LABEL = (
    "shoal.slot",
    "shoal.version",
)
SUPERSEDED_LABEL = "shoal.superseded"  # the slot has continued with another anonymous volume at the same path


class SlotAnonymousVolumes:
    def __init__(self, containers: ContainerManager, volumes: LocalVolumeStore) -> None:
        self._containers = containers
        self._volumes = volumes

    def find_inherited_storage(self, task: Task, assignments: Assignments) -> InheritedStorage | None:
        """Return the storage that the task's container inherits, and the labels for its volumes.

        None means that its anonymous volumes are removed with the container, as in Swarm.
        """
        annotations = task.service_annotations or {}
        if not keeps_anonymous_volumes(task):
            return None
        slot = f"{task.service_id}.{task.slot or task.node_id}"
        version = max(task.spec_version.index, renewed_version(annotations))  # a rollback restores an earlier number
        labels = {
            SLOT_LABEL: slot,
            VERSION_LABEL: str(version),
            SERVICE_NAME_LABEL: service_name(task),
            **preview_labels(task.preview_id),
        }
        if STACK_LABEL in annotations:
            labels[STACK_LABEL] = annotations[STACK_LABEL]
        hostname = task.inherited_hostname or derive_slot_hostname(task)
        previous = self._slot_containers(slot)
        live = [container for container in previous if _keeps_running(container, assignments)]
        names = self._inheritable_volumes(task, previous)
        names |= find_moved_volumes(task, assignments.homes.values())
        if task.desired_state is not TaskState.READY:
            in_use = {point.destination for each in live for point in each.record.mounts if SLOT_LABEL in point.labels}
            names = {path: name for path, name in names.items() if path not in in_use}
        root = "" if live else _find_same_spec_container(previous, task, assignments)
        if root:  # that container may have a hostname that was never reported
            return InheritedStorage(labels, names, root, task.inherited_hostname)
        return InheritedStorage(labels, names, hostname=hostname)

    def _inheritable_volumes(self, task: Task, previous: Sequence[Container]) -> dict[str, str]:
        """Return the slot's latest anonymous volumes by mount path, including those of the service's former IDs."""
        candidates = (volume for volume in self._volumes.list() if _belongs_to_slot(volume, task))
        by_path = {(each.labels or {})[MOUNT_PATH_LABEL]: each.name for each in sorted(candidates, key=recency_key)}
        for container in previous[-1:]:
            # A named volume does not count: a failed update that mounted one must not hide the anonymous one from the rollback.
            volumes = _list_own_volumes(container)
            by_path |= {point.destination: point.name for point in volumes if self._stays_attached(point.name, task)}
        return by_path

    def _stays_attached(self, name: str, task: Task) -> bool:
        """Return whether the task takes over this volume of its predecessor."""
        with suppress(NotFound):
            volume = self._volumes.get(name)
            return ANONYMOUS_LABEL in (volume.labels or {}) and not is_renewed(volume, task)
        return False

    def _slot_containers(self, slot: str) -> list[Container]:
        """Return the slot's containers, with the one that ran most recently last."""
        service, _, number = slot.partition(".")
        matches = (c for c in self._containers.list() if c.labels.get(SERVICE_LABEL) == service)
        return sorted((c for c in matches if c.labels[TASK_NAME_LABEL].split(".")[-2] == number), key=last_run_key)


def _list_own_volumes(container: Container) -> list[MountPoint]:
    """Return the container's volumes, except any that `volumes_from` may have copied from another slot."""
    volumes = [point for point in container.record.mounts if point.type == "volume"]
    if container.host_config.volumes_from:
        return [point for point in volumes if point.anonymous or SLOT_LABEL in point.labels]
    return volumes


def find_moved_volumes(task: Task, placements: Iterable[VolumePlacement]) -> dict[str, str]:
    """Return, by mount path, the slot's volumes that a drain is moving. They supersede any that the slot left here earlier."""
    return {
        owner.path: placement.spec.name
        for placement in placements
        if (owner := placement.owner) and not placement.retired
        if owner.slot == task.slot and can_inherit(task, owner.service_id, owner.spec_version)
    }


def recency_key(volume: VolumeInfo) -> tuple[bool, str]:
    """Order the volumes of one slot and path, with the one that was in use most recently last."""
    return SUPERSEDED_LABEL not in (volume.labels or {}), volume.created_at


def is_renewed(volume: VolumeInfo, task: Task) -> bool:
    """Return whether `up -V` has replaced this volume of the task's predecessor."""
    return bool(renewed_version(task.service_annotations)) and not _belongs_to_slot(volume, task)


def _belongs_to_slot(volume: VolumeInfo, task: Task) -> bool:
    labels = volume.labels or {}
    service_id, _, slot = labels.get(SLOT_LABEL, "").partition(".")
    version = labels.get(VERSION_LABEL, "0")
    if not {ANONYMOUS_LABEL, MOUNT_PATH_LABEL} <= labels.keys() or not version.isdecimal():
        return False
    return slot == str(task.slot or task.node_id) and can_inherit(task, service_id, int(version))


def _find_same_spec_container(previous: Iterable[Container], task: Task, assignments: Assignments) -> str:
    """Return the ID of the newest container with the same task spec, or "". Its writable layer includes those of its predecessors."""
    tasks = ((container, assignments.tasks.get(container.labels[TASK_LABEL])) for container in previous)
    same = [container for container, other in tasks if other is not None and other.spec == task.spec]
    same = [container for container in same if not container.removing]
    return max(same, key=lambda container: container.record.created).id if same else ""


def last_run_key(container: Container) -> tuple[bool, float]:
    finished = container.state.finished_at
    return container.running, finished.timestamp() if finished else 0.0


def _keeps_running(container: Container, assignments: Assignments) -> bool:
    task = assignments.tasks.get(container.labels[TASK_LABEL])
    should_run = task is not None and task.desired_state.order <= TaskState.COMPLETE.order
    return should_run and (container.state.status == "created" or container.is_alive)
