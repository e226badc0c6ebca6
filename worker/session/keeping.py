"""What tasks of `shoal up` leave to whoever takes their place on the node, as docker compose has it.

Anonymous volumes outlive their containers, and say in labels whose they are. Where nothing else changed than that the task ended,
its successor goes on with the container's own files, too. Two tasks never share any of it: one that starts beside the one before it
begins anew.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL, VOLUMES_RENEWED_LABEL
from common.errors import Conflict, NotFound
from common.model import Task, TaskState
from common.wire import Assignments
from worker.engine.container.container import SERVICE_LABEL, SERVICE_NAME_LABEL, TASK_LABEL, Container
from worker.engine.containers import Containers
from worker.engine.spec.mounts import MOUNT_PATH_LABEL, InheritedStorage
from worker.session.naming import TASK_NAME_LABEL
from worker.session.templates import service_name
from worker.volumes.base import ANONYMOUS_LABEL, Volumes

SLOT_LABEL, VERSION_LABEL = (
    "shoal.slot",
    "shoal.version",
)  # whose a volume is, and the version of the service for which it was made


class SlotVolumes:
    def __init__(self, containers: Containers, volumes: Volumes) -> None:
        self._containers = containers
        self._volumes = volumes

    def find_inheritance(self, task: Task, assignments: Assignments) -> InheritedStorage | None:
        """What the task's container finds, and what it leaves behind. None: its volumes go with it, as with Swarm."""
        given = task.service_annotations or {}
        if COMPOSE_MODE_LABEL not in given or task.fresh:
            return None
        slot = f"{task.service_id}.{task.slot or task.node_id}"
        labels = {
            SLOT_LABEL: slot,
            VERSION_LABEL: str(task.spec_version.index),
            SERVICE_NAME_LABEL: service_name(task),
        }
        if STACK_LABEL in given:
            labels[STACK_LABEL] = given[STACK_LABEL]
        before = self._slot_containers(slot)
        if any(_keeps_running(container, assignments) for container in before):
            return InheritedStorage(labels)
        names = self._inheritable_volumes(slot, before, int(given.get(VOLUMES_RENEWED_LABEL, 0)))
        return InheritedStorage(labels, names, _find_same_spec_container(before, task, assignments))

    def _inheritable_volumes(self, slot: str, before: Sequence[Container], since: int) -> dict[str, str]:
        """Names of the volumes that the slot's last task had, by their places; those of an older version than `since` are done with."""
        found = {}
        for volume in sorted(self._volumes.list(), key=lambda volume: volume.created_at):
            if (labels := volume.labels or {}).get(SLOT_LABEL) == slot:
                found[labels[MOUNT_PATH_LABEL]] = volume.name
        for container in before[-1:]:
            found |= {point.destination: point.name for point in container.record.mounts if point.type == "volume"}
        return {path: name for path, name in found.items() if self._is_inheritable(name, since)}

    def _is_inheritable(self, name: str, since: int) -> bool:
        with suppress(NotFound):
            labels = self._volumes.get(name).labels or {}
            return ANONYMOUS_LABEL in labels and int(labels.get(VERSION_LABEL, 0)) >= since
        return False

    def _slot_containers(self, slot: str) -> list[Container]:
        """Their containers, the one that ran last at the end."""
        service, _, number = slot.partition(".")
        found = (one for one in self._containers.list() if one.labels.get(SERVICE_LABEL) == service)
        return sorted((one for one in found if one.labels[TASK_NAME_LABEL].split(".")[-2] == number), key=_last_run_key)

    async def remove_container(self, container: Container) -> None:
        """With the volumes in whose places a later task has others. The last ones stay, as with docker compose."""
        kept = [point for point in container.record.mounts if SLOT_LABEL in point.labels]
        slot = self._slot_containers(kept[0].labels[SLOT_LABEL]) if kept else [container]
        later = {(p.destination, p.name) for other in slot[slot.index(container) + 1 :] for p in other.record.mounts}
        await self._containers.remove(container.id, force=True, volumes=True)
        for point in kept:
            if any(place == point.destination and name != point.name for place, name in later):
                with suppress(NotFound, Conflict):
                    await self._volumes.remove(point.name)


def _find_same_spec_container(before: Iterable[Container], task: Task, assignments: Assignments) -> str:
    """The newest container of a task that was to run the same: it has the files of those before it."""
    tasks = ((container, assignments.tasks.get(container.labels[TASK_LABEL])) for container in before)
    same = [container for container, other in tasks if other is not None and other.spec == task.spec]
    return max(same, key=lambda container: container.record.created).id if same else ""


def _last_run_key(container: Container) -> tuple[bool, float]:
    ended = container.state.finished_at
    return container.running, ended.timestamp() if ended else 0.0


def _keeps_running(container: Container, assignments: Assignments) -> bool:
    """Whether the container's task is to run on."""
    task = assignments.tasks.get(container.labels[TASK_LABEL])
    wanted = task is not None and task.desired_state.order <= TaskState.COMPLETE.order
    return wanted and (container.state.status == "created" or container.is_alive)
