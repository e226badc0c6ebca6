"""Implements stop, start, restart, wait and kill for services and stacks."""

from __future__ import annotations

import time
from collections.abc import Callable, Container, Iterable, Iterator

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.names.containers import running_tasks, task_container_id
from cli.names.services import Service, service_stack_name
from cli.service.health import fetch_service_health
from cli.service.progress import LIVE_STATES, current_tasks
from common.compose.names import STACK_LABEL
from common.compose.service_names import cluster_service_name
from common.one_off import ONE_OFF_LABEL

POLL_INTERVAL = 0.3  # seconds
MAX_CONCURRENT_STOPS = 32  # services, whose IDs must fit into one query
CLUSTER_PATH = "/shoal/v1/cluster"


def stop_services_in_order(
    client: DaemonClient,
    services: Iterable[Service],
    timeout: int | None,
    report: Callable[[str, str], None] = lambda name, status: None,
) -> None:
    """Stop each service after those that depend on it, and report its name with "stopping" and "stopped".

    If `timeout` is given, kill tasks that still run that many seconds after their service's stop request.
    """
    pending = {service["ID"]: service for service in reversed(sort_by_dependencies(services))}
    stopping: set[str] = set()
    kills: dict[str, tuple[float, list[dict[str, object]]]] = {}  # deadline and tasks, by service ID
    while pending:
        for service in _without_dependents(pending.values()):
            if (id := service["ID"]) not in stopping and len(stopping) < MAX_CONCURRENT_STOPS:
                if timeout is not None and timeout >= 0:
                    kills[id] = time.monotonic() + timeout, running_tasks(client, service)
                _request_stop(client, id)
                stopping.add(id)
                report(service["Spec"]["Name"], "stopping")
        states = fetch_service_health(client, id=sorted(stopping))
        stopped = stopping - {service["ID"] for service, health in states if not health.is_healthy}
        stopping -= stopped
        for id in stopped:
            report(pending.pop(id)["Spec"]["Name"], "stopped")
        for id in stopping & kills.keys():
            if time.monotonic() > kills[id][0]:
                kill_tasks(client, kills.pop(id)[1], "KILL")
        time.sleep(0 if stopped else POLL_INTERVAL)


def _request_stop(client: DaemonClient, id: str) -> None:
    try:
        client.post(CLUSTER_PATH + object_path("services", id, "stop"))
    except ApiError as error:
        if error.status != 404:  # the job of a one-off command can disappear at any time
            raise


def _without_dependents(dependents_first: Iterable[Service]) -> list[Service]:
    """Return the services that no earlier one depends on. That includes the first, so a cycle cannot block."""
    needed, free = set[str](), []
    for service in dependents_first:
        if service["Spec"]["Name"] not in needed:
            free.append(service)
        needed.update(_dependency_names(service))
    return free


def find_dependents(services: Iterable[Service], candidates: Iterable[Service]) -> list[Service]:
    """Return the other `candidates` that depend on one of `services`, directly or indirectly."""
    names = {service["Spec"]["Name"] for service in services}
    dependents = []
    for candidate in sort_by_dependencies(candidates):
        name = candidate["Spec"]["Name"]
        if name not in names and not names.isdisjoint(_dependency_names(candidate)):
            names.add(name)
            dependents.append(candidate)
    return dependents


def _dependency_names(service: Service) -> list[str]:
    stack = service_stack_name(service)
    keys = [dependency["Service"] for dependency in service["Spec"].get("DependsOn") or ()]
    return [cluster_service_name(stack, key) for key in keys] if stack else keys


def start_services_and_wait(client: DaemonClient, services: Iterable[Service]) -> None:
    """Start all services and wait for them. The managers enforce the start order. Raises CliError if a service fails."""
    services = sort_by_dependencies(_without_one_offs(services))
    for service in services:
        client.post(CLUSTER_PATH + object_path("services", service["ID"], "start"))
    for service in services:
        while True:
            health = fetch_service_health(client, id=[service["ID"]])[0][1]
            if health.is_healthy:
                break
            if health.state != "changing" or health.awaits_approval:
                raise CliError(f"service {service['Spec']['Name']} was started but is not running: {health.reason}")
            time.sleep(POLL_INTERVAL)


def restart_services_in_order(
    client: DaemonClient,
    services: Iterable[Service],
    timeout: int | None,
    signal: str | None,
    *,
    dependents: bool = True,
) -> None:
    """Restart containers in place, one at a time, waiting for each to become healthy. Exited tasks run again."""
    services = _without_one_offs(services)
    for service in sort_by_dependencies(_with_restart_dependents(client, services) if dependents else services):
        tasks = running_tasks(client, service)
        for task in tasks:
            container = task_container_id(task)
            client.post(object_path("containers", container, "restart"), t=timeout, signal=signal)
            _wait_until_healthy(client, service, container)
            _wait_for_route_ports(client, service, task["ID"])
        if tasks:
            client.post(CLUSTER_PATH + object_path("services", service["ID"], "start"))
        else:
            start_services_and_wait(client, [service])


def _without_one_offs(services: Iterable[Service]) -> list[Service]:
    """Omit the jobs of `shoal compose run`, whose commands must not run twice."""
    return [service for service in services if ONE_OFF_LABEL not in (service["Spec"].get("Labels") or {})]


def _with_restart_dependents(client: DaemonClient, services: Iterable[Service]) -> list[Service]:
    """Add the services of the same stacks that depend on one of `services` with `restart: true`."""
    by_name = {service["Spec"]["Name"]: service for service in services}
    for stack in {service_stack_name(service) for service in by_name.values()} - {""}:
        others = client.get("/services", filters={"label": [f"{STACK_LABEL}={stack}"]})
        for _ in others:  # repeat to include transitive dependents
            by_name |= {
                other["Spec"]["Name"]: other for other in others if _is_restart_dependent(other, stack, by_name)
            }
    return [*by_name.values()]


def _is_restart_dependent(service: Service, stack: str, restarted: Container[str]) -> bool:
    dependencies = service["Spec"].get("DependsOn") or ()
    return any(dep.get("Restart") and cluster_service_name(stack, dep["Service"]) in restarted for dep in dependencies)


def wait_task_exit_codes(client: DaemonClient, services: Iterable[Service]) -> Iterator[int]:
    """Wait for each current task and yield its exit code, in slot order. Raises CliError if a task never started."""
    for service in services:
        for task in current_tasks(client, service["ID"]):
            while (status := task["Status"])["State"] in LIVE_STATES:
                time.sleep(POLL_INTERVAL)
                task = client.get(object_path("tasks", task["ID"]))
            code = (status.get("ContainerStatus") or {}).get("ExitCode", 0)
            if not code and status["State"] in ("failed", "rejected"):
                raise CliError(f"a task of service {service['Spec']['Name']} failed to start: {status.get('Err')}")
            yield code


def kill_tasks(client: DaemonClient, tasks: Iterable[dict[str, object]], signal: str | None) -> None:
    for task in tasks:
        client.post(object_path("containers", task_container_id(task), "kill"), signal=signal)


def sort_by_dependencies(services: Iterable[Service]) -> list[Service]:
    """Sort services so that dependencies come first."""
    by_name = {service["Spec"]["Name"]: service for service in services}
    ordered: dict[str, Service] = {}
    visited: set[str] = set()

    def visit(name: str) -> None:
        if name not in by_name or name in visited:
            return
        visited.add(name)
        service = by_name[name]
        for dependency in _dependency_names(service):
            visit(dependency)
        ordered[name] = service

    for name in sorted(by_name):
        visit(name)
    return [*ordered.values()]


def _wait_until_healthy(client: DaemonClient, service: Service, container: str) -> None:
    """Wait for the container's health check to pass, if it has one."""
    while True:
        state = client.get(object_path("containers", container, "json"))["State"]
        health = (state.get("Health") or {}).get("Status", "healthy")
        if health not in ("starting", "unhealthy"):
            return
        if health == "unhealthy":
            raise CliError(
                f"a task of service {service['Spec']['Name']} is unhealthy after restarting; the remaining tasks were not restarted"
            )
        time.sleep(POLL_INTERVAL)


def _wait_for_route_ports(client: DaemonClient, service: Service, task_id: str) -> None:
    """Wait until a restarted task is back in load balancing, which requires the ports of its routes to be open."""
    from common.model.task import RESTARTING_MESSAGE, UNHEALTHY_ERROR  # the model is slow to import

    while True:
        task = client.get(object_path("tasks", task_id))
        if task["DesiredState"] != "running" or task["Status"].get("Message") != RESTARTING_MESSAGE:
            break
        time.sleep(POLL_INTERVAL)
    if UNHEALTHY_ERROR in (error := task["Status"].get("Err", "")):
        raise CliError(
            f"a task of service {service['Spec']['Name']} failed after restarting: {error}; the remaining tasks were not restarted"
        )
