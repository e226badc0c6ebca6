"""Streams the interleaved logs of a stack's services, each in a different color."""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from itertools import takewhile

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.names.services import Service, compose_service_name, has_tty
from cli.service.health import ServiceHealth
from cli.show.logs import SWARM_DETAIL_PREFIX, LogPrefixer, stream_logs
from cli.show.style import COLOR_PALETTE, colorize, should_use_color
from cli.show.tasks import IdToNameResolver
from cli.stack.watch.failure_report import format_failure_report
from cli.stack.watch.monitor import DeploymentMonitor
from cli.terminal.frames import STDERR, write_frame_to_stdio
from common.compose.names import STACK_LABEL

LOG_DRAIN_DELAY = 0.3  # seconds for the last lines of stopped tasks to arrive


class StackLogs:
    def __init__(self, client: DaemonClient, stack: str, since: float) -> None:
        self._client = client
        self._stack = stack
        self._since = since
        self._explained_services: set[str] = set()

    def follow(self, monitor: DeploymentMonitor, *, restarts: bool = False) -> None:
        """Stream logs until the stack is removed or has nothing left to run. Service failures are printed among the log lines.

        With `restarts`, keep streaming after all tasks have exited, because they may be restarted. Otherwise, each service's first
        failure gets a full report.
        """
        initial = monitor.poll_health()
        reported, follow = (
            {name: state.failure_reason for name, state in initial.items()},
            restarts or not _have_all_ended(initial),
        )
        readers = []
        listed = self._client.get("/services", filters={"label": [f"{STACK_LABEL}={self._stack}"]})
        services = [service for service in listed if compose_service_name(service) in reported]
        prefixer = ComposeLogPrefixer(self._client, services)
        for service in services:
            readers.append(
                threading.Thread(target=self._stream_service_logs, args=(service, prefixer, follow), daemon=True)
            )
            readers[-1].start()
        if not follow:
            for reader in readers:
                reader.join()
            self._explain_new_failures(monitor, initial)
            return
        for states in takewhile(bool, monitor.watch_health()):
            explained = [] if restarts else self._explain_new_failures(monitor, states)
            for name, state in states.items():
                if state.failure_reason and state.failure_reason != reported.get(name) and name not in explained:
                    _print_status(f"service {name}: {state.failure_reason}")
                reported[name] = state.failure_reason
            if not restarts and _have_all_ended(states):
                break
        time.sleep(LOG_DRAIN_DELAY)

    def follow_in_background(self, monitor: DeploymentMonitor) -> None:
        threading.Thread(target=self._follow_reporting_errors, args=(monitor,), daemon=True).start()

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
            self.follow(monitor, restarts=True)
        except CliError as error:
            _print_status(f"log stream interrupted: {error.message}")

    def _stream_service_logs(self, service: Service, prefixer: LogPrefixer, follow: bool) -> None:
        tty = has_tty(service)
        query = {"follow": follow, "stdout": True, "stderr": True, "details": True, "since": f"{self._since:.3f}"}
        try:
            stream_logs(
                self._client, object_path("services", service["ID"], "logs"), query, prefixer, details=False, tty=tty
            )
        except CliError as error:
            _print_status(f"log stream of {compose_service_name(service)} interrupted: {error.message}")


def _print_status(text: str) -> None:
    """Print a message in a single write, because logs are printed concurrently."""
    write_frame_to_stdio(STDERR, f"{text}\n".encode())


class ComposeLogPrefixer(LogPrefixer):
    """Builds prefixes such as "web.1" from compose service names. On a terminal, each service gets a color."""

    def __init__(self, client: DaemonClient, services: list[Service], stack: str = "") -> None:
        super().__init__(IdToNameResolver(client), task_ids=False, trunc=True)
        self._short_names = {service["Spec"]["Name"]: compose_service_name(service) for service in services}
        self._stack = stack
        self._colors: dict[str, str] = {}

    @property
    def has_prefixed_task_line(self) -> bool:
        """Whether any line came from a task. An error about an unreachable node does not."""
        return any(self._colors)

    def prefix(self, details: dict[str, str]) -> str:
        node = details.get(f"{SWARM_DETAIL_PREFIX}node.id", "")
        name = self._task_name(details, details.get(f"{SWARM_DETAIL_PREFIX}task.id", ""))
        service, dot, slot = name.rpartition(".") if "." in name else (name, "", "")
        if slot == node or not service:
            slot = self._names.node_name(node)
        short_name = self._short_names.get(service) or service.removeprefix(f"{self._stack}_")
        head = self.pad(short_name + dot + slot) + " |"
        color = self._colors.setdefault(service, COLOR_PALETTE[len(self._colors) % len(COLOR_PALETTE)])
        return (colorize(head, color) if should_use_color() else head) + " "


def _have_all_ended(states: Mapping[str, ServiceHealth]) -> bool:
    return all(state.has_ended for state in states.values())
