"""Waits for a service to converge and shows its progress, as Docker's client does."""

from __future__ import annotations

import math
import sys
import time

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.service.health import fetch_service_health, update_monitor_period
from cli.service.progress import MAX_PROGRESS_BARS, current_tasks, format_task_progress_bars
from cli.service.schedule import format_next_run
from cli.show.status_area import TerminalStatusArea
from common.text.update_failure import summarize_update_failure

POLL_INTERVAL = 0.2  # seconds
UPDATING_STATES = ("updating", "rollback_started")  # in these states, the update handles task failures


class ConvergenceWatcher:
    """Polls one service until it converges. If the service cannot converge, `run` raises CliError with the reason.

    `rollback` means that the user requested a rollback, so a completed rollback is not a failure.
    """

    def __init__(self, client: DaemonClient, service_id: str, *, quiet: bool = False, rollback: bool = False) -> None:
        self._client = client
        self._id = service_id
        self._area = TerminalStatusArea(sys.stdout, quiet=quiet)
        self._healthy_since = math.inf  # when all tasks became healthy
        self._rollback = rollback

    def run(self) -> None:
        try:
            with self._area:
                while not self._poll():
                    time.sleep(POLL_INTERVAL)
        except KeyboardInterrupt:
            print(f"Operation continuing in background.\nUse `shoal service ps {self._id}` to check progress.")

    def _poll(self) -> bool:
        """Poll once and return True if the wait is over."""
        results = fetch_service_health(self._client, id=[self._id])
        if not results:
            raise CliError(f"service {self._id} was removed")
        service, health = results[0]
        update = service.get("UpdateStatus") or {}
        if health.failure_reason and update.get("State") not in UPDATING_STATES:
            raise CliError(f"service {service['Spec']['Name']}: {health.failure_reason}")
        if update.get("State") == "rollback_completed" and not self._rollback:
            raise CliError(f"service {service['Spec']['Name']}: {summarize_update_failure(update['Message'])}")
        if health.awaits_approval:
            self._area.update([health.reason])
            return True
        if (next_run := format_next_run(service)) and not health.desired:
            self._area.update([f"next run: {next_run}"])
            return True
        self._healthy_since = min(self._healthy_since, time.monotonic()) if health.is_healthy else math.inf
        period = update_monitor_period(service, health)
        # A finished update ends the wait even if the service is unhealthy. Otherwise the service must be healthy, even if `period` is 0.
        is_update_finished = update.get("State") in ("completed", "rollback_completed")
        remaining = 0 if is_update_finished else period - (time.monotonic() - self._healthy_since)
        if remaining <= 0:
            converged = health.is_healthy and update.get("State") != "paused"
            note = f"verify: Service {self._id} converged" if converged else f"verify: {update['Message']}"
        else:
            note = (
                f"verify: Waiting {math.ceil(remaining)} seconds to verify that tasks are stable..."
                if health.is_healthy
                else health.reason
            )
        lines = [f"overall progress: {health.ready} out of {health.desired} tasks"]
        if self._area.live and health.desired <= MAX_PROGRESS_BARS:
            lines += format_task_progress_bars(current_tasks(self._client, self._id), health.desired)
        self._area.update([*lines, note] if note else lines)
        return remaining <= 0


def wait_for_service(
    client: DaemonClient, service_id: str, *, detach: bool, quiet: bool = False, rollback: bool = False
) -> None:
    if not detach:
        ConvergenceWatcher(client, service_id, quiet=quiet, rollback=rollback).run()
