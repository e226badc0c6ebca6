"""Shows the progress of a converging service, as Docker's client does."""

from __future__ import annotations

import math
import sys

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.service.convergence import Convergence
from cli.service.health import Service, ServiceHealth, fetch_service_health
from cli.service.progress import LIVE_STATES, MAX_PROGRESS_BARS, current_tasks, format_task_progress_bars
from cli.service.schedule import format_next_run
from cli.show.status_area import TerminalStatusArea

POLL_INTERVAL = 0.2  # seconds


class ServiceProgress:
    """Shows one service's `Convergence` until it is decided. If the service fails, `run` raises CliError with the reason.

    With `awaits_removals`, it also waits until the replicas that a scale-down has removed have stopped.
    """

    def __init__(
        self,
        client: DaemonClient,
        service_id: str,
        convergence: Convergence,
        *,
        quiet: bool = False,
        awaits_removals: bool = False,
    ) -> None:
        self._client = client
        self._id = service_id
        self._convergence = convergence
        self._awaits_removals = awaits_removals
        self._area = TerminalStatusArea(sys.stdout, quiet=quiet)

    def run(self) -> None:
        try:
            with self._area:
                while not self._poll():
                    self._client.clock.sleep(POLL_INTERVAL)
                while self._awaits_removals and self._has_stopping_replicas():
                    self._area.update(["waiting for the removed replicas to stop"])
                    self._client.clock.sleep(POLL_INTERVAL)
        except KeyboardInterrupt:
            print(f"Operation continuing in background.\nUse `shoal service ps {self._id}` to check progress.")

    def _poll(self) -> bool:
        """Poll once and return True if the wait is over."""
        results = fetch_service_health(self._client, id=[self._id])
        if not results:
            raise CliError(f"service {self._id} was removed")
        service, reported = results[0]
        health = self._convergence.assess(service, reported)
        if health.failure_reason or health.dependency_failed or (health.dependency_stopped and health.desired):
            raise CliError(f"service {service['Spec']['Name']}: {health.reason}")
        if health.awaits_approval or health.dependency_stopped:
            self._area.update([health.reason])
            return True
        if (next_run := format_next_run(service)) and not health.desired:
            self._area.update([f"next run: {next_run}"])
            return True

        lines = [f"overall progress: {health.ready} out of {health.desired} tasks"]
        if self._area.live and health.desired <= MAX_PROGRESS_BARS:
            lines += format_task_progress_bars(current_tasks(self._client, self._id), health.desired)
        if note := self._format_note(service, health):
            lines.append(note)
        self._area.update(lines)
        return health.is_healthy or self._convergence.has_update_finished  # Docker's client ends with the update, too

    def _has_stopping_replicas(self) -> bool:
        tasks = self._client.get("/tasks", filters={"service": [self._id]})
        return any(task["DesiredState"] == "remove" and task["Status"]["State"] in LIVE_STATES for task in tasks)

    def _format_note(self, service: Service, health: ServiceHealth) -> str:
        update = service.get("UpdateStatus") or {}
        if health.is_healthy and update.get("State") != "paused":
            return f"verify: Service {self._id} converged"
        if health.is_healthy or self._convergence.has_update_finished:
            return f"verify: {update['Message']}"
        remaining = self._convergence.stable_at - self._client.clock.monotonic()
        if math.isfinite(remaining):
            return f"verify: Waiting {max(math.ceil(remaining), 1)} seconds to verify that tasks are stable..."
        return health.reason


def wait_for_service(
    client: DaemonClient,
    service_id: str,
    *,
    detach: bool,
    quiet: bool = False,
    rollback: bool = False,
    changed: bool = True,
    awaits_removals: bool = False,
) -> None:
    """Wait for the service unless `detach`. `rollback` means that the user requested one. See `Convergence` for `changed`."""
    if not detach:
        convergence = Convergence(client.clock, changed=changed, rollback_requested=rollback)
        ServiceProgress(client, service_id, convergence, quiet=quiet, awaits_removals=awaits_removals).run()
