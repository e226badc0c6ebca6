"""Implements stop, start, restart, wait and kill for services and stacks."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from cli.api.client import DaemonClient
from cli.api.clock import PollTimer
from cli.api.errors import ApiError, CliError
from cli.api.urls import CLUSTER_PATH, object_path
from cli.escape import echo
from cli.names.containers import running_tasks, task_container_id
from cli.names.dependencies import sort_by_dependencies
from cli.names.port_retries import PortRetries
from cli.names.services import Service, is_one_off
from cli.service.health import (
    ServiceHealth,
    fetch_service_health,
    read_task_reason,
)
from cli.service.progress import LIVE_STATES, current_tasks
from cli.show.status_area import StatusLines
from common.reasons import UNHEALTHY_REASONS, Reason

if TYPE_CHECKING:
    from common.responses.services import ServicesStartedJson

POLL_INTERVAL = 0.3  # seconds
MAX_IDS_PER_QUERY = 32
QUIET_WAIT = 2.0  # seconds before a command reports what it is waiting for


def stop_services_and_wait(
    client: DaemonClient, services: Iterable[Service], timeout: int | None, *, is_named: bool = False
) -> None:
    """Have the managers stop each service after its dependents. They kill the tasks that take more than `timeout` seconds.

    `is_named` means that the user has named each service, which cancels a running job.
    """
    services = [*services]
    if services:
        _request_stop(client, services, timeout, is_named=is_named)
    for service, _ in _watch_unsettled(client, services, stopped=True):
        if not service.get("Stopped"):
            raise CliError(f"service {service['Spec']['Name']} was started again while it was stopping")


def _without_removed(client: DaemonClient, services: list[Service]) -> list[Service]:
    existing = set(_ids(client.get("/services", filters={"id": _ids(services)})))
    return [service for service in services if service["ID"] in existing]


def _request_stop(client: DaemonClient, services: list[Service], timeout: int | None, *, is_named: bool) -> None:
    body: dict[str, object] = {"Services": _ids(services), "Timeout": timeout}
    if is_named:
        body["IsNamed"] = True
    try:
        client.post(f"{CLUSTER_PATH}/services/stop", body)
    except ApiError as error:
        if error.status == 404 and (remaining := _without_removed(client, services)) != services:
            # The job of a one-off command can disappear at any time.
            _request_stop(client, remaining, timeout, is_named=is_named)
        else:
            raise


class StartScope(NamedTuple):
    """Holds what the managers need to decide which jobs run again. `enabled` is None for a command without files."""

    named: Sequence[Service]
    enabled: Collection[str] | None

    def to_json(self) -> dict[str, object]:
        enabled = None if self.enabled is None else sorted(self.enabled)
        return {"Named": _ids(_without_one_offs(self.named)), "Enabled": enabled}


def report_skipped_jobs(response: ServicesStartedJson) -> None:
    for note in response.get("Notes", ()):
        echo(note, err=True)


def fetch_skipped_jobs(client: DaemonClient, services: list[Service], scope: StartScope) -> ServicesStartedJson:
    """Ask which of the services must not start."""
    body = {"Services": _ids(_without_one_offs(services)), **scope.to_json()}
    response: ServicesStartedJson = client.post(f"{CLUSTER_PATH}/services/plan-start", body)
    return response


def request_start(
    client: DaemonClient, services: list[Service], *, run_skipped: bool = False, scope: StartScope | None = None
) -> list[Service]:
    """Start the services in one request, and return them. A migration that a rollback skipped needs `run_skipped`.

    Without a `scope`, the managers treat each service as named.
    """
    body: dict[str, object] = {"Services": _ids(services), "RunSkipped": run_skipped}
    if scope:
        body |= scope.to_json()
    response: ServicesStartedJson = client.post(f"{CLUSTER_PATH}/services/start", body)
    report_skipped_jobs(response)
    return [service for service in services if service["ID"] not in response["Skipped"]]


def start_services_and_wait(client: DaemonClient, services: Iterable[Service], timeout: int = 0) -> None:
    if services := _without_one_offs(services):
        wait_until_started(client, request_start(client, services, run_skipped=len(services) == 1), timeout)


def wait_until_started(client: DaemonClient, services: list[Service], timeout: int = 0) -> None:
    """Wait until the services are healthy. Raises CliError if one fails, is stopped or removed, or exceeds `timeout` seconds."""
    deadline = client.clock.monotonic() + timeout
    port_retries = PortRetries(client)
    for service, health in _watch_unsettled(client, sort_by_dependencies(services), stopped=False):
        name = service["Spec"]["Name"]
        if service.get("Stopped"):
            raise CliError(f"service {name} was stopped again while it was starting")
        is_temporary = health.state == "changing" or health.cause in (
            Reason.DEPENDENCY_RESTARTING,
            Reason.VOLUME_MOVING,
        )
        is_temporary = is_temporary or port_retries.is_pending(service, health)
        if not is_temporary or health.awaits_approval:
            raise CliError(f"service {name} was started but is not running: {health.reason}")
        if timeout and client.clock.monotonic() > deadline:
            raise CliError(f"timed out after {timeout}s waiting for service {name}: {health.summary}")


def _watch_unsettled(
    client: DaemonClient, services: list[Service], *, stopped: bool
) -> Iterator[tuple[Service, ServiceHealth]]:
    """Poll until all services have stopped, or are running. Yield each one that has not, and show what it waits for."""
    pending = {service["ID"]: f"service {service['Spec']['Name']}" for service in services}
    goal, activity = ("stopped", "stopping") if stopped else ("started", "starting")
    shown: set[str] = set()
    timer = PollTimer(client.clock, POLL_INTERVAL)

    lines = StatusLines(pending.values())
    with lines:
        while pending:
            ids = [*pending][:MAX_IDS_PER_QUERY]
            states = {service["ID"]: (service, health) for service, health in fetch_service_health(client, id=ids)}
            for id in ids:
                if id not in states and not stopped:
                    raise CliError(f"{pending[id]} was removed while it was starting")
                if id not in states or _is_settled(*states[id], stopped=stopped):
                    title = pending.pop(id)
                    if id in shown:
                        lines.set_status(title, goal, "green")
                    continue

                service, health = states[id]
                yield service, health
                if timer.elapsed >= QUIET_WAIT:
                    shown.add(id)
                    lines.set_status(pending[id], health.reason or activity, "yellow")
            if pending:
                timer.sleep()


def _is_settled(service: Service, health: ServiceHealth, *, stopped: bool) -> bool:
    return health.is_healthy and bool(service.get("Stopped")) == stopped


def _ids(services: list[Service]) -> list[str]:
    return [service["ID"] for service in services]


def restart_services_in_order(
    client: DaemonClient,
    services: Iterable[Service],
    timeout: int | None,
    signal: str | None,
    *,
    dependents: Iterable[Service] = (),
) -> None:
    """Restart containers in place, one at a time, waiting for each to become healthy. Exited tasks run again."""
    services = _without_one_offs(services)
    for service in sort_by_dependencies([*services, *dependents]):
        tasks = running_tasks(client, service)
        for task in tasks:
            container = task_container_id(task)
            client.post(object_path("containers", container, "restart"), t=timeout, signal=signal)
            _wait_until_healthy(client, service, container)
            _wait_for_route_ports(client, service, task["ID"])
        if tasks:
            client.post(CLUSTER_PATH + object_path("services", service["ID"], "start"))
        else:
            wait_until_started(client, request_start(client, [service], run_skipped=services == [service]))


def _without_one_offs(services: Iterable[Service]) -> list[Service]:
    """Omit the jobs of `shoal compose run`, whose commands must not run twice."""
    return [service for service in services if not is_one_off(service)]


def wait_task_exit_codes(client: DaemonClient, services: Iterable[Service]) -> Iterator[int]:
    """Wait for each current task and yield its exit code, in slot order. Raises CliError if a task never started."""
    timer = PollTimer(client.clock, POLL_INTERVAL)
    for service in services:
        for task in current_tasks(client, service["ID"]):
            while (status := task["Status"])["State"] in LIVE_STATES:
                timer.sleep()
                task = client.get(object_path("tasks", task["ID"]))
            code = (status.get("ContainerStatus") or {}).get("ExitCode", 0)
            if not code and status["State"] in ("failed", "rejected"):
                raise CliError(f"a task of service {service['Spec']['Name']} failed to start: {status.get('Err')}")
            yield code


def kill_tasks(client: DaemonClient, tasks: Iterable[dict[str, object]], signal: str | None) -> None:
    for task in tasks:
        client.post(object_path("containers", task_container_id(task), "kill"), signal=signal)


def _wait_until_healthy(client: DaemonClient, service: Service, container: str) -> None:
    """Wait for the container's health check to pass, if it has one."""
    timer = PollTimer(client.clock, POLL_INTERVAL)
    while True:
        state = client.get(object_path("containers", container, "json"))["State"]
        health = (state.get("Health") or {}).get("Status", "healthy")
        if health not in ("starting", "unhealthy"):
            return
        if health == "unhealthy":
            raise CliError(
                f"a task of service {service['Spec']['Name']} is unhealthy after restarting; the remaining tasks were not restarted"
            )
        timer.sleep()


def _wait_for_route_ports(client: DaemonClient, service: Service, task_id: str) -> None:
    """Wait until a restarted task is back in load balancing, which requires the ports of its routes to be open."""
    timer = PollTimer(client.clock, POLL_INTERVAL)
    while True:
        task = client.get(object_path("tasks", task_id))
        if task["DesiredState"] != "running" or read_task_reason(task["Status"]) != Reason.RESTARTING:
            break
        timer.sleep()
    if read_task_reason(task["Status"]) in UNHEALTHY_REASONS:
        error = task["Status"]["Err"]
        raise CliError(
            f"a task of service {service['Spec']['Name']} failed after restarting: {error}; the remaining tasks were not restarted"
        )
