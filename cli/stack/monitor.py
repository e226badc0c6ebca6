"""Waits for a stack's services to converge, showing a status line for each."""

from __future__ import annotations

import math
import time
from typing import Any

from cli.api.client import Client
from cli.api.errors import CliError
from cli.service.health import Service, ServiceHealth, fetch_service_health, monitor_period
from cli.show.status_area import StatusLines
from cli.show.units import humanize_duration
from common.compose.names import STACK_LABEL
from common.text.update_failure import summarize_update_failure

STACK_POLL_INTERVAL = 0.3  # seconds
SHORT_MONITOR_PERIOD = 0.5  # seconds to monitor new tasks before their logs are shown, to catch immediate failures
STATUS_REPORT_INTERVAL = 10.0  # seconds between reports of how long a service has been pending


class DeploymentMonitor:
    """Monitors the services in a deployment plan. `calm` caps the seconds for which new tasks are monitored once they are up."""

    def __init__(self, client: Client, plan: dict[str, Any], calm: float = math.inf) -> None:
        steps = {step["Name"]: step for step in plan["Steps"] if step["Kind"] == "service"}
        self._client = client
        self._stack = plan["Name"]
        self._planned_services = steps.keys()
        self._changed_services = {name for name, step in steps.items() if step["Action"] != "keep"}
        self._services_with_new_tasks = self._changed_services | {
            name for name, step in steps.items() if step.get("Restarts")
        }
        self._max_monitor_period = calm
        self._healthy_since: dict[str, float] = {}  # when all tasks of each service became healthy
        # each pending service's status, and when it was first seen
        self._last_status: dict[str, tuple[str, float]] = {}
        self._expected_services = {
            name.removeprefix(f"{self._stack}_") for name, step in steps.items() if step["Action"] != "remove"
        }

    def poll_health(self) -> dict[str, ServiceHealth]:
        """Return each service's health by short name. A rollback counts as a failure only if this deployment changed the service."""
        found = {}
        for service, now in fetch_service_health(self._client, label=[f"{STACK_LABEL}={self._stack}"]):
            name, update = service["Spec"]["Name"], service.get("UpdateStatus") or {}
            if name in self._changed_services and update.get("State", "").startswith("rollback"):
                now = now._replace(state="failed", why=summarize_update_failure(update["Message"]))
            if name in self._services_with_new_tasks and now.is_healthy and not self._is_stable(service, now):
                now = now._replace(state="changing", why="watched for a moment")
            elif not now.is_healthy:
                self._healthy_since.pop(name, None)
            if name in self._planned_services:
                found[name.removeprefix(f"{self._stack}_")] = now
        return dict(sorted(found.items()))

    def _is_stable(self, service: Service, now: ServiceHealth) -> bool:
        since = self._healthy_since.setdefault(service["Spec"]["Name"], time.monotonic())
        return time.monotonic() - since >= min(monitor_period(service, now), self._max_monitor_period)

    def wait_until_converged(self, lines: StatusLines, *, limit: float = 0, strict: bool = False) -> bool:
        """Wait until all services converge, one fails, or `limit` seconds pass. Return whether they converged.

        With `strict`, raise CliError instead of returning False.
        """
        begun = time.monotonic()
        while True:
            found = self.poll_health()
            failures = {name: one.failure for name, one in found.items() if one.failure}
            failures |= dict.fromkeys(sorted(self._expected_services - found.keys()), "somebody removed it meanwhile")
            for name, one in found.items():
                lines.set_status(name, *self._status_line(name, one, strict=strict))
            settled = not failures and all(one.is_healthy for one in found.values())
            if settled or failures or (limit and time.monotonic() - begun > limit):
                lines.finish()
                break
            time.sleep(STACK_POLL_INTERVAL)
        if strict and not settled:
            late = [f"service {name}: {one.why or one.summary}" for name, one in found.items() if not one.is_healthy]
            told = [f"service {name}: {failure}" for name, failure in failures.items()]
            raise CliError("\n".join(told or [f"not as wanted after {limit:g} s:", *late]))
        return settled

    def wait_until_started(self, lines: StatusLines) -> None:
        """Wait until all containers have started, like `docker compose up -d`. Raises CliError if one cannot start.

        A persistent problem, such as a missing node, is reported instead of waited for.
        """
        while True:
            found = {name: one for name, one in self.poll_health().items() if not one.started}
            for name, one in found.items():
                text, colour = self._status_line(name, one, strict=True)
                lines.set_status(name, text, colour, passing=self._status_age(name) < STATUS_REPORT_INTERVAL)
            failures = [f"service {name}: {one.failure}" for name, one in found.items() if one.failure]
            lasting = [
                name
                for name, one in found.items()
                if one.state == "troubled" and self._status_age(name) >= STATUS_REPORT_INTERVAL
            ]
            if failures or len(lasting) == len(found):
                break
            time.sleep(STACK_POLL_INTERVAL)
        lines.finish()
        if failures:
            raise CliError("\n".join(failures))

    def _status_age(self, name: str) -> float:
        """Return the seconds since the service's status last changed."""
        return time.monotonic() - self._last_status.get(name, ("", time.monotonic()))[1]

    def _status_line(self, name: str, now: ServiceHealth, *, strict: bool) -> tuple[str, str]:
        """Return a service's status text and color. With `strict`, omit the failure reason, which the raised error contains."""
        if now.failure:
            return now._replace(why="").summary if strict else now.failure, "red"
        if now.is_healthy:
            return now.summary, "green"
        if self._last_status.get(name, ("",))[0] != now.summary:
            self._last_status[name] = now.summary, time.monotonic()
        passed = self._status_age(name)
        return now.summary + (
            f", for {humanize_duration(passed // STATUS_REPORT_INTERVAL * STATUS_REPORT_INTERVAL)}"
            if passed >= STATUS_REPORT_INTERVAL
            else ""
        ), "yellow"
