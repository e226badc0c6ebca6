"""Streams the interleaved logs of a stack's services, each in a different color."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import takewhile

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.names.services import Service, compose_service_name
from cli.service.health import ServiceHealth
from cli.stack.log_prefixer import ComposeLogPrefixer
from cli.stack.replicas import has_container
from cli.stack.watch.attached import Attachment
from cli.stack.watch.failure_report import format_failure_report
from cli.stack.watch.log_printer import TaskLogPrinter
from cli.stack.watch.monitor import DeploymentMonitor
from cli.terminal.frames import STDERR, write_frame_to_stdio
from common.compose.names import STACK_LABEL
from common.one_off import ONE_OFF_LABEL


class StackLogs:
    """Prints what the attached services have logged after `since`."""

    def __init__(self, client: DaemonClient, stack: str, since: float, attachment: Attachment) -> None:
        self._client = client
        self._stack = stack
        self._attachment = attachment
        self._explained_services: set[str] = set()
        self._followed_ids: set[str] = set()
        self._is_output_closed = False

        prefixer = ComposeLogPrefixer(client, self._list_services(), stack) if attachment.has_prefixes else None
        self._printer = TaskLogPrinter(client, prefixer, since, timestamps=attachment.has_timestamps)

    def follow(self, monitor: DeploymentMonitor, *, restarts: bool = False) -> None:
        """Stream logs until the awaited services have exited or are removed. Service failures are printed among the log lines.

        With `restarts`, keep streaming after they have exited, because they may be restarted. Otherwise, each service's first
        failure gets a full report, and with `fails_with_dependency`, CliError is raised if it keeps an awaited service from starting.
        Raises BrokenPipeError if the reader of the output has exited.
        """
        reported = {name: state.failure_reason for name, state in monitor.poll_health().items()}
        unstarted = {*self._attachment.awaited} if self._attachment.fails_with_dependency else set()
        for states in self._watch_health(monitor):
            unstarted = {name for name in unstarted if name in states and not states[name].started}
            blocked = sorted(name for name in unstarted if states[name].dependency_failed)
            have_exited = all(states[name].has_ended for name in self._attachment.awaited if name in states)
            if not restarts and (blocked or have_exited):
                self.print_rest()
                self._explain_new_failures(monitor, states)
                if blocked:
                    raise CliError(f"service {blocked[0]} cannot start: {states[blocked[0]].reason}")
                return

            self._follow_new_services(monitor.services)
            explained = [] if restarts else self._explain_new_failures(monitor, states)
            for name, state in states.items():
                if state.failure_reason and state.failure_reason != reported.get(name) and name not in explained:
                    _print_status(f"service {name}: {state.failure_reason}")
                reported[name] = state.failure_reason

    def follow_in_background(self, monitor: DeploymentMonitor) -> None:
        threading.Thread(target=self._follow_reporting_errors, args=(monitor,), daemon=True).start()

    def print_rest(self) -> None:
        """Print the lines that have not arrived yet, up to the end of each task's log."""
        services = {service["ID"]: service for service in self._list_services()}
        tasks = self._client.get("/tasks", filters={"label": [f"{STACK_LABEL}={self._stack}"]})
        for task in sorted(tasks, key=lambda task: task["CreatedAt"]):
            if task["ServiceID"] in services and has_container(task):
                with _reporting_interruption(services[task["ServiceID"]]):
                    self._printer.print_rest_of_task(services[task["ServiceID"]], task["ID"])

    def _watch_health(self, monitor: DeploymentMonitor) -> Iterator[dict[str, ServiceHealth]]:
        """Yield the services' health until all are removed, and re-raise a log thread's BrokenPipeError."""
        for states in takewhile(bool, monitor.watch_health()):
            if self._is_output_closed:
                raise BrokenPipeError
            yield states

    def _list_services(self) -> list[Service]:
        listed = self._client.get("/services", filters={"label": [f"{STACK_LABEL}={self._stack}"]})
        return [service for service in listed if self._is_logged(service)]

    def _is_logged(self, service: Service) -> bool:
        is_one_off = ONE_OFF_LABEL in service["Spec"]["Labels"]
        return compose_service_name(service) in self._attachment.logged and not is_one_off

    def _follow_new_services(self, services: Iterable[Service]) -> None:
        """A service that is removed and created again gets a new ID."""
        for service in filter(self._is_logged, services):
            if service["ID"] not in self._followed_ids:
                self._followed_ids.add(service["ID"])
                threading.Thread(target=self._stream_service_logs, args=(service,), daemon=True).start()

    def _explain_new_failures(self, monitor: DeploymentMonitor, states: dict[str, ServiceHealth]) -> list[str]:
        """Print the failure report for the failed services that have not had one, and return their names."""
        failed = [name for name, state in states.items() if state.failure_reason]
        names = [name for name in failed if name not in self._explained_services]
        if names:
            self._explained_services.update(names)
            _print_status(format_failure_report(self._client, monitor.describe_failure(names, states)))
        return names

    def _follow_reporting_errors(self, monitor: DeploymentMonitor) -> None:
        try:
            with suppress(BrokenPipeError):  # the main thread still has to watch files or stop services
                self.follow(monitor, restarts=True)
        except CliError as error:
            _print_status(f"log stream interrupted: {error.message}")

    def _stream_service_logs(self, service: Service) -> None:
        try:
            with _reporting_interruption(service):
                self._printer.follow_service(service)
        except BrokenPipeError:
            self._is_output_closed = True


@contextmanager
def _reporting_interruption(service: Service) -> Iterator[None]:
    try:
        yield
    except CliError as error:
        if not (isinstance(error, ApiError) and error.status == 404):  # it was just removed
            _print_status(f"log stream of {compose_service_name(service)} interrupted: {error.message}")


def _print_status(text: str) -> None:
    """Print a message in a single write, because logs are printed concurrently."""
    write_frame_to_stdio(STDERR, f"{text}\n".encode())
