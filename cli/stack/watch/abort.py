"""Implements the options with which `shoal up` stops the services when one of them exits."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.escape import echo
from cli.names.actions import stop_services_and_wait, wait_task_exit_codes
from cli.names.services import compose_service_name
from cli.service.health import ServiceHealth
from cli.stack.watch.attached import Attachment
from cli.stack.watch.monitor import DeploymentMonitor
from common.compose.service_names import is_pre_start_job

if TYPE_CHECKING:
    from cli.stack.up_options import UpOptions
    from common.responses.plans import Plan


class _ServiceExit(NamedTuple):
    """Names the service that ends the command, with the health of all services at that moment."""

    name: str
    states: dict[str, ServiceHealth]


def stop_after_exit(client: DaemonClient, plan: Plan, attachment: Attachment, options: UpOptions) -> int:
    """Wait for the exit that the options name. Then stop the command's services, and return the exit code.

    Raises CliError if another service fails before that of --exit-code-from exits.
    """
    awaited = options.exit_code_from
    monitor = DeploymentMonitor(client, plan)
    name, states = _wait_for_exit(monitor, attachment, options)
    reason = states[name].failure_reason
    services = {compose_service_name(service): service for service in monitor.services}

    try:
        if awaited not in ("", name):
            raise CliError(f"service {name} failed before {awaited} exited: {reason}")
        if task_id := monitor.find_rolled_back_task(name):
            code = _exit_code_of_failed_task(client, task_id, f"service {name}: {reason}")
        else:
            code = next(filter(None, wait_task_exit_codes(client, [services[name]])), 0)
        echo(f"service {name} exited with code {code}", err=True)
        return code
    finally:
        running = [
            service for key, service in services.items() if key in attachment.owned and not states[key].has_ended
        ]
        stop_services_and_wait(client, running, options.timeout)


def _wait_for_exit(monitor: DeploymentMonitor, attachment: Attachment, options: UpOptions) -> _ServiceExit:
    """A dependency of the named services, such as a migration, ends the command only if it fails."""
    awaited = options.exit_code_from
    requested = options.names or attachment.awaited
    watched = [awaited] if awaited else [name for name in requested if not is_pre_start_job(name)]
    for states in monitor.watch_health():
        if states.keys().isdisjoint(watched):
            break
        ended = _list_ended_services(monitor, states)
        exited = [name for name in ended if name in watched]
        failed = [name for name in ended if states[name].failure_reason]
        if options.abort_on_container_failure:
            failed += filter(monitor.find_rolled_back_task, states)
            is_finished = all(name in ended for name in requested if name in states)
            decisive = failed or (exited if is_finished else [])
        else:
            decisive = exited or failed
        if decisive:
            return _ServiceExit(decisive[0], states)

    subject = f"service {awaited}" if awaited else "the stack"
    raise CliError(f"{subject} was removed before it exited")


def _list_ended_services(monitor: DeploymentMonitor, states: dict[str, ServiceHealth]) -> list[str]:
    """Return the services that have ended, followed by those whose update was rolled back."""
    ended = [name for name, health in states.items() if health.has_ended]
    return [*ended, *filter(monitor.find_rolled_back_task, states)]


def _exit_code_of_failed_task(client: DaemonClient, task_id: str, cause: str) -> int:
    """Return the exit code of a task that failed an update. Raises CliError with `cause` if it did not exit on its own."""
    status = client.get(object_path("tasks", task_id))["Status"]
    code = int((status.get("ContainerStatus") or {}).get("ExitCode", 0))
    if status["State"] == "complete" or (status["State"] == "failed" and code):
        return code
    raise CliError(cause)
