"""Finds the one container that represents each replica of a service, as Docker Compose would have it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

Task = dict[str, Any]


def select_replica_tasks(tasks: Iterable[Task]) -> list[Task]:
    """Return each slot's running tasks or, if there are none, its newest task that has a container. Sorted by slot."""
    slots: dict[tuple[str, int, str], list[Task]] = {}
    for task in sorted(filter(_has_container, tasks), key=lambda task: task["CreatedAt"]):
        number = task.get("Slot") or 0
        node = "" if number else task.get("NodeID", "")
        slots.setdefault((task["ServiceID"], number, node), []).append(task)

    selected = []
    for _, history in sorted(slots.items()):
        running = [task for task in history if task["Status"]["State"] in ("starting", "running")]
        selected += running or history[-1:]
    return selected


def _has_container(task: Task) -> bool:
    return bool((task["Status"].get("ContainerStatus") or {}).get("ContainerID"))
