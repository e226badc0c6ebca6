"""Selects the containers of a stack that should receive file changes. Does no I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from cli.service.progress import LIVE_STATES
from common.compose.service_names import cluster_service_name

_ACTIVE_STATES = ("ready", "starting", "running")
_EXITED_STATES = ("complete", "failed")
Task = dict[str, Any]


class TaskLocation(NamedTuple):
    """Identifies a task's slot on a node. A replacement task at the same location inherits the exited task's files.

    For a global service, `slot` is the node ID.
    """

    service: str
    slot: str
    node: str


class FileSyncTarget(NamedTuple):
    """Identifies a container to sync. `service` is the service ID, and `state` and `task` are the task's state and ID."""

    location: TaskLocation
    service: str
    container: str
    state: str
    task: str = ""

    @property
    def has_exited(self) -> bool:
        return self.state in _EXITED_STATES


def find_file_sync_targets(stack: str, tasks: Iterable[Task], keys: Iterable[str] = ()) -> Iterator[FileSyncTarget]:
    """Yield the running and starting containers. If a slot has no live task, yield its last task's exited container.

    `keys` are the names of the services in the compose file.
    """
    keys_by_name = {cluster_service_name(stack, key): key for key in keys}
    slots = defaultdict[str, list[Task]](list)
    for task in sorted(tasks, key=lambda task: str(task["CreatedAt"])):
        slots[".".join(str(task["Name"]).split(".")[:2])].append(task)
    for name, history in slots.items():
        live = [
            task for task in history if task["Status"]["State"] in LIVE_STATES and task["DesiredState"] in LIVE_STATES
        ]
        for task in live or history[-1:]:
            container, state = task["Status"].get("ContainerStatus") or {}, task["Status"]["State"]
            if container.get("ContainerID") and state in (_ACTIVE_STATES if live else _EXITED_STATES):
                service_name, _, slot = name.partition(".")
                service = keys_by_name.get(service_name) or service_name.removeprefix(f"{stack}_")
                yield FileSyncTarget(
                    TaskLocation(service, slot, task["NodeID"]),
                    task["ServiceID"],
                    container["ContainerID"],
                    state,
                    task["ID"],
                )
