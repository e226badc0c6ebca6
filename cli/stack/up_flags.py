"""Implements the flags that `shoal up` shares with `docker compose up` and that change what is deployed or how the command ends."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.compose.find import ComposeProject
from cli.names.actions import stop_services_and_wait, wait_task_exit_codes
from cli.names.services import compose_service_name
from cli.service.health import ServiceHealth, fetch_service_health
from cli.stack.watch.logs import LOG_DRAIN_DELAY
from cli.stack.watch.monitor import DeploymentMonitor
from common.compose.names import STACK_LABEL
from common.compose.service_names import cluster_service_name, is_pre_start_job
from common.composefile.normalize import drop_dependencies

if TYPE_CHECKING:
    from common.responses.plans import Plan

PULL_POLICIES = ("always", "missing", "never")


def select_without_dependencies(client: DaemonClient, project: ComposeProject, names: Sequence[str]) -> ComposeProject:
    """Select only `names`. Dependencies that are stopped, failed or not deployed are dropped, because tasks would wait for them forever."""
    jobs = [key for name in names for key in project.compose["services"] if is_pre_start_job(key, name)]
    names = [*names, *jobs]
    deployed = fetch_service_health(client, label=[f"{STACK_LABEL}={project.name}"])
    available = {*names, *(compose_service_name(service) for service, health in deployed if _can_be_awaited(health))}
    services = project.compose["services"]
    absent = [name for name in services if name not in available]
    selected = {name: drop_dependencies(services[name], absent) for name in names}
    return project._replace(compose=project.compose.with_services({**services, **selected}), only=sorted(selected))


def _can_be_awaited(health: ServiceHealth) -> bool:
    return bool(health.desired) and not (health.failure_reason or health.dependency_failed or health.dependency_stopped)


def override_pull_policy(project: ComposeProject, policy: str) -> ComposeProject:
    """Set the `pull_policy` of services that are not built. "always" only replaces an explicit one, because a change restarts tasks."""

    def override(service: dict[str, Any]) -> dict[str, Any]:
        is_default = policy == "always" and "pull_policy" not in service
        return service if is_default or service.get("build") else {**service, "pull_policy": policy}

    services = {name: override(service) for name, service in project.compose["services"].items()}
    return project._replace(compose=project.compose.with_services(services), pulls_always=policy == "always")


def recreate_unchanged_tasks(client: DaemonClient, plan: Plan, names: Collection[str]) -> None:
    """Force an update of the named services, and record that in the plan, if the manager ignored `Recreate` (0.2.0 and earlier)."""
    full_names = {cluster_service_name(plan["Name"], name) for name in names}
    for step in plan["Steps"]:
        is_forced = any(field["Name"] == "ForceUpdate" for field in step.get("Fields", ()))
        is_kept = step["Action"] in ("keep", "update") and not step.get("Restarts") and not is_forced
        if step["Kind"] == "service" and step["Name"] in full_names and is_kept:
            service = client.get(object_path("services", step["Name"]))
            template = service["Spec"]["TaskTemplate"]
            template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1
            path = object_path("services", service["ID"], "update")
            client.post(path, service["Spec"], version=service["Version"]["Index"])
            step["Action"] = "update"
            plan["Changed"] = True


class _ServiceExit(NamedTuple):
    """Names the service that ends the command, with the health of all services at that moment."""

    name: str
    states: dict[str, ServiceHealth]


def stop_after_exit(client: DaemonClient, plan: Plan, awaited: str, timeout: int | None) -> int:
    """Wait until the service `awaited` exits, or any service if it is "". Then stop the plan's services and return the exit code.

    Raises CliError if another service fails first.
    """
    monitor = DeploymentMonitor(client, plan)
    name, states = _wait_for_exit(monitor, awaited)
    reason = states[name].failure_reason
    listed = client.get("/services", filters={"label": [f"{STACK_LABEL}={plan['Name']}"]})
    services = {key: service for service in listed if (key := compose_service_name(service)) in states}

    try:
        if awaited not in ("", name):
            raise CliError(f"service {name} failed before {awaited} exited: {reason}")
        if task_id := monitor.find_rolled_back_task(name):
            return _exit_code_of_failed_task(client, task_id, f"service {name}: {reason}")
        return next(filter(None, wait_task_exit_codes(client, [services[name]])), 0)
    finally:
        running = [service for key, service in services.items() if not states[key].has_ended]
        stop_services_and_wait(client, running, timeout)
        client.clock.sleep(LOG_DRAIN_DELAY)


def _wait_for_exit(monitor: DeploymentMonitor, awaited: str) -> _ServiceExit:
    for states in monitor.watch_health():
        if not states or (awaited and awaited not in states):
            break
        ended = [name for name, health in states.items() if health.has_ended]
        ended += filter(monitor.find_rolled_back_task, states)
        exited = [name for name in ended if awaited in ("", name) and not is_pre_start_job(name)]
        failed = [name for name in ended if states[name].failure_reason]
        if decisive := exited or failed:
            return _ServiceExit(decisive[0], states)

    subject = f"service {awaited}" if awaited else "the stack"
    raise CliError(f"{subject} was removed before it exited")


def _exit_code_of_failed_task(client: DaemonClient, task_id: str, cause: str) -> int:
    """Return the exit code of a task that failed an update. Raises CliError with `cause` if it did not exit on its own."""
    status = client.get(object_path("tasks", task_id))["Status"]
    code = int((status.get("ContainerStatus") or {}).get("ExitCode", 0))
    if status["State"] == "complete" or (status["State"] == "failed" and code):
        return code
    raise CliError(cause)
