"""Waits for a stack's services to converge, showing a status line for each."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from contextlib import closing
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.escape import escape_control_chars
from cli.flags.grammar import echo
from cli.service.health import Service, ServiceHealth, fetch_service_health, update_monitor_period
from cli.show.status_area import StatusLines
from cli.show.units import humanize_duration
from cli.stack.changes import StackWatch
from common.compose.names import STACK_LABEL
from common.text.update_failure import summarize_update_failure

MIN_HEALTH_REFRESH_INTERVAL = 0.05  # seconds
MAX_HEALTH_REFRESH_INTERVAL = 1.0  # seconds; health also changes as time passes, which the watch stream reports late
SHORT_MONITOR_PERIOD = 0.5  # seconds to monitor new tasks before their logs are shown, to catch immediate failures
STATUS_REPORT_INTERVAL = 10.0  # seconds between reports of how long a service has been pending


class DeploymentMonitor:
    """Monitors the services in a deployment plan. `max_monitor_period` caps the seconds that new tasks must stay up."""

    def __init__(self, client: DaemonClient, plan: dict[str, Any], max_monitor_period: float = math.inf) -> None:
        steps = {step["Name"]: step for step in plan["Steps"] if step["Kind"] == "service"}
        self._client = client
        self._stack = plan["Name"]
        self._planned_services = steps.keys()
        self._changed_services = {name for name, step in steps.items() if step["Action"] != "keep"}
        self._services_with_new_tasks = self._changed_services | {
            name for name, step in steps.items() if step.get("Restarts")
        }
        self._max_monitor_period = max_monitor_period
        self._stable_at: dict[str, float] = {}  # when each service's tasks will have been healthy for long enough
        # each pending service's status, and when it was first seen
        self._last_status: dict[str, tuple[str, float]] = {}
        self._keys = {  # names in the compose file; the step of a removed service has none
            name: step.get("Key", "").removeprefix("services.") or name.removeprefix(f"{self._stack}_")
            for name, step in steps.items()
        }
        self._expected_services = {self._keys[name] for name, step in steps.items() if step["Action"] != "remove"}

    def poll_health(self) -> dict[str, ServiceHealth]:
        """Return each service's health by short name. A rollback counts as a failure only if this deployment changed the service."""
        states = {}
        for service, health in fetch_service_health(self._client, label=[f"{STACK_LABEL}={self._stack}"]):
            name, update = service["Spec"]["Name"], service.get("UpdateStatus") or {}
            if name in self._changed_services and update.get("State", "").startswith("rollback"):
                health = health._replace(state="failed", reason=summarize_update_failure(update["Message"]))
            if name in self._services_with_new_tasks and health.is_healthy and not self._is_stable(service, health):
                health = health._replace(state="changing", reason="verifying that tasks are stable")
            elif not health.is_healthy:
                self._stable_at.pop(name, None)
            if name in self._planned_services:
                states[self._keys[name]] = health
        return dict(sorted(states.items()))

    def _is_stable(self, service: Service, health: ServiceHealth) -> bool:
        name, now = service["Spec"]["Name"], time.monotonic()
        stable_at = now + min(update_monitor_period(service, health), self._max_monitor_period)
        self._stable_at[name] = min(self._stable_at.get(name, math.inf), stable_at)
        return now >= self._stable_at[name]

    def watch_health(self) -> Iterator[dict[str, ServiceHealth]]:
        """Yield the result of `poll_health`, first immediately and then whenever it may have changed."""
        with closing(StackWatch(self._client, self._stack)) as watch:
            while True:
                polled_at = time.monotonic()
                yield self.poll_health()
                # A burst of changes must not keep the manager busy with these requests.
                time.sleep(max(MIN_HEALTH_REFRESH_INTERVAL, time.monotonic() - polled_at))
                deadlines = (polled_at + MAX_HEALTH_REFRESH_INTERVAL, *self._stable_at.values())
                watch.wait_for_change(min(at for at in deadlines if at > polled_at) - time.monotonic())

    def wait_until_converged(self, lines: StatusLines, *, timeout: float = 0, strict: bool = False) -> bool:
        """Wait until all services converge, one fails, or `timeout` seconds pass. Return whether they converged.

        A service that waits for a user's approval counts as converged.
        With `strict`, raise CliError instead of returning False.
        """
        started_at = time.monotonic()
        for states in self.watch_health():
            failures = {name: health.failure_reason for name, health in states.items() if health.failure_reason}
            failures = failures or {name: health.reason for name, health in states.items() if health.dependency_failed}
            failures |= dict.fromkeys(sorted(self._expected_services - states.keys()), "removed during the deployment")
            for name, health in states.items():
                lines.set_status(name, *self._status_line(name, health, strict=strict))
            converged = not failures and all(health.is_healthy or health.awaits_approval for health in states.values())
            if converged or failures or (timeout and time.monotonic() - started_at > timeout):
                lines.finish()
                break
        if strict and not converged:
            pending = [
                f"service {name}: {health.reason or health.summary}"
                for name, health in states.items()
                if not health.is_healthy
            ]
            errors = [f"service {name}: {failure}" for name, failure in failures.items()]
            raise CliError(
                "\n".join(errors or [f"timed out after {timeout:g}s waiting for services to converge:", *pending])
            )
        return converged

    def wait_until_started(self, lines: StatusLines) -> None:
        """Wait until all containers have started, like `docker compose up -d`. Raises CliError if a container cannot start.

        That includes a container whose dependency has failed. If a service has a persistent problem, such as a missing node,
        report the problem and stop waiting for that service.
        """
        for states in self.watch_health():
            pending = {name: health for name, health in states.items() if not health.started}
            for name, health in pending.items():
                text, color = self._status_line(name, health, strict=True)
                transient = self._status_age(name) < STATUS_REPORT_INTERVAL and not health.awaits_approval
                lines.set_status(name, text, color, transient=transient)
            failures = [
                f"service {name}: {health.reason}"
                for name, health in pending.items()
                if health.failure_reason or health.dependency_failed
            ]
            stuck = [
                name
                for name, health in pending.items()
                if health.awaits_approval
                or (health.state == "troubled" and self._status_age(name) >= STATUS_REPORT_INTERVAL)
            ]
            if failures or len(stuck) == len(pending):
                break
        lines.finish()
        if failures:
            raise CliError("\n".join(failures))
        for name, health in states.items():
            if health.failure_reason:  # for example, an optional dependency
                echo(f"WARNING: service {name} has failed: {escape_control_chars(health.failure_reason)}", err=True)

    def _status_age(self, name: str) -> float:
        """Return the seconds since the service's status last changed."""
        return time.monotonic() - self._last_status.get(name, ("", time.monotonic()))[1]

    def _status_line(self, name: str, health: ServiceHealth, *, strict: bool) -> tuple[str, str]:
        """Return a service's status text and color. With `strict`, omit the failure reason, which the raised error contains."""
        if health.failure_reason:
            return health._replace(reason="").summary if strict else health.failure_reason, "red"
        if health.is_healthy:
            return health.summary, "green"
        if self._last_status.get(name, ("",))[0] != health.summary:
            self._last_status[name] = health.summary, time.monotonic()
        elapsed = self._status_age(name)
        return health.summary + (
            f", for {humanize_duration(elapsed // STATUS_REPORT_INTERVAL * STATUS_REPORT_INTERVAL)}"
            if elapsed >= STATUS_REPORT_INTERVAL
            else ""
        ), "yellow"
