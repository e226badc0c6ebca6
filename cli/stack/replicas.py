"""Finds the one container that represents each replica of a service, as Docker Compose would have it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.names.containers import running_tasks
from cli.names.services import Service, compose_service_name
from common.compose.names import STACK_LABEL
from common.compose.service_names import SERVICE_KEY_LABEL
from common.one_off import ONE_OFF_LABEL

Task = dict[str, Any]


def select_replica_tasks(tasks: Iterable[Task]) -> list[Task]:
    """Return each slot's running tasks or, if there are none, its newest task that has a container. Sorted by slot."""
    slots: dict[tuple[str, int, str], list[Task]] = {}
    for task in sorted(filter(has_container, tasks), key=lambda task: task["CreatedAt"]):
        number = task.get("Slot") or 0
        node = "" if number else task.get("NodeID", "")
        slots.setdefault((task["ServiceID"], number, node), []).append(task)

    selected = []
    for _, history in sorted(slots.items()):
        running = [task for task in history if task["Status"]["State"] in ("starting", "running")]
        selected += running or history[-1:]
    return selected


def find_replica_tasks(client: DaemonClient, service: Service, index: int, *, include_exited: bool) -> list[Task]:
    """Return the tasks of all replicas, or only of replica `index` if it is not 0. Raises CliError if there are none."""
    if include_exited:
        candidates = select_replica_tasks(client.get("/tasks", filters={"service": [service["ID"]]}))
    else:
        candidates = running_tasks(client, service)
    tasks = [task for position, task in enumerate(candidates, 1) if index in (0, task.get("Slot") or position)]
    if not tasks:
        name = compose_service_name(service)
        subject = f"replica {index} of service {name}" if index else f"service {name}"
        raise CliError(f"{subject} is not running: run `shoal service ps {service['Spec']['Name']}` to see why")
    return tasks


def find_one_off_tasks(client: DaemonClient, stack: str, key: str) -> list[Task]:
    """Return the running tasks that `shoal compose run` has started for the service with this key."""
    labels = [f"{STACK_LABEL}={stack}", f"{SERVICE_KEY_LABEL}={key}", ONE_OFF_LABEL]
    jobs = client.get("/services", filters={"label": labels})
    tasks = [task for job in jobs for task in client.get("/tasks", filters={"service": [job["ID"]]})]
    return [task for task in tasks if task["Status"]["State"] == "running"]


def has_container(task: Task) -> bool:
    return bool((task["Status"].get("ContainerStatus") or {}).get("ContainerID"))
