"""Resolves a name to a container, or to the containers of the running tasks of a service or stack."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any, TypeVar

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.names.services import (
    Service,
    ServiceOrStackMatch,
    find_service_or_stack,
    is_no_such_container,
    local_project_name,
    resolve_service_or_stack,
)
from common.compose.service_names import cluster_service_name

T = TypeVar("T")

SHORT_ID_LENGTH = 12  # characters
_HEX_DIGITS = frozenset("0123456789abcdef")


def run_on_container_or_services(
    client: DaemonClient, name: str, on_container: Callable[[str], T], on_services: Callable[[ServiceOrStackMatch], T]
) -> T:
    """Return `on_container(name)`. If no such container exists, return `on_services(match)` for the matching service or stack.

    Raises ApiError or CliError.
    """
    try:
        _reject_id_prefix_match(client, name)
        return on_container(name)
    except ApiError as error:
        if is_no_such_container(error) and (task := find_project_task(client, name)):
            return on_container(task)
        match = resolve_service_or_stack(client, name, error)
    return on_services(match)


def find_project_task(client: DaemonClient, name: str) -> str:
    """Return the full name of a task that the local project's logs show as `web.1`, or "" if there is none."""
    key, _, slot = name.rpartition(".")
    project = local_project_name() if key else ""
    if not project:
        return ""
    task = f"{cluster_service_name(project, key)}.{slot}"
    try:
        client.get(object_path("containers", task, "json"))
    except ApiError:
        return ""
    return task


def apply_to_container(client: DaemonClient, name: str, action: Callable[[str], T]) -> T:
    """Apply `action` to the named container, or to one running task of the named service. Raises ApiError or CliError."""
    return run_on_container_or_services(client, name, action, lambda match: action(pick_task_container(client, match)))


def _reject_id_prefix_match(client: DaemonClient, name: str) -> None:
    """Raise ApiError (404) if a service name such as "db" or "cafe" would otherwise match a container's ID prefix."""
    if len(name) >= SHORT_ID_LENGTH or not _HEX_DIGITS.issuperset(name):
        return
    missing = ApiError(404, f"No such container: {name}")
    try:
        match = client.get(object_path("containers", name, "json"))["Name"] != f"/{name}" and find_service_or_stack(
            client, name, missing
        )
    except ApiError:
        return
    if match:
        raise missing


def resolve_container_id(client: DaemonClient, name: str) -> str:
    """Resolve a name to one container ID in advance, for operations that cannot be attempted twice."""
    container_id: str = apply_to_container(
        client, name, lambda n: client.get(object_path("containers", n, "json"))["Id"]
    )
    return container_id


def resolve_container_ids(client: DaemonClient, name: str) -> list[str]:

    def container_ids(name: str) -> list[str]:
        return [client.get(object_path("containers", name, "json"))["Id"]]

    def task_container_ids(match: ServiceOrStackMatch) -> list[str]:
        return [task_container_id(task) for service in match.services for task in running_tasks(client, service)]

    return run_on_container_or_services(client, name, container_ids, task_container_ids)


def resolve_services(client: DaemonClient, name: str) -> list[Service]:
    """Return the services that a name refers to, ignoring containers with that name."""
    try:
        return resolve_service_or_stack(client, name, ApiError(404, f"No such container: {name}")).services
    except ApiError as error:
        raise ApiError(error.status, error.reason.replace("container", "service or stack", 1)) from None


def running_tasks(client: DaemonClient, service: Service) -> list[dict[str, Any]]:
    """Return a service's running tasks, sorted by slot."""
    tasks = client.get("/tasks", filters={"service": [service["ID"]], "desired-state": ["running"]})
    running = [task for task in tasks if task["Status"]["State"] == "running"]
    return sorted(running, key=lambda task: (task.get("Slot") or 0, task["ID"]))


def task_container_id(task: dict[str, Any]) -> str:
    return str(task["Status"]["ContainerStatus"]["ContainerID"])


def pick_task_container(client: DaemonClient, match: ServiceOrStackMatch) -> str:
    service = match.single_service
    name, tasks = service["Spec"]["Name"], running_tasks(client, service)
    if not tasks:
        raise CliError(f"service {name} has no running tasks: run `shoal service ps {name}` to see why")
    if len(tasks) > 1:
        slot = tasks[0].get("Slot") or tasks[0].get("NodeID")
        print(f"service {name} has {len(tasks)} running tasks; using {name}.{slot}", file=sys.stderr, flush=True)
    return task_container_id(tasks[0])
