"""Waits for a stack's services to converge, showing a status line for each."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from cli.api.client import DaemonClient
from cli.api.clock import Clock
from cli.api.errors import CliError
from cli.escape import echo, escape_control_chars
from cli.service.convergence import Convergence
from cli.service.health import (
    Service,
    ServiceHealth,
    fetch_service_health,
    read_failed_task,
)
from cli.show.status_area import StatusLines
from cli.show.units import humanize_duration
from cli.stack.watch.changes import StackWatch
from cli.stack.watch.killed_tasks import warn_about_killed_tasks
from cli.stack.watch.progress import RevisionConvergence, read_progress
from cli.stack.watch.progress_log import ProgressLog
from cli.stack.watch.task_logs import SlowStartLogs
from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.reasons import Reason

if TYPE_CHECKING:
    from common.responses.plans import Plan, Step

MIN_HEALTH_REFRESH_INTERVAL = 0.05  # seconds
MAX_HEALTH_REFRESH_INTERVAL = 1.0  # seconds; health also changes as time passes, which the watch stream reports late
SHORT_MONITOR_PERIOD = 0.5  # seconds to monitor new tasks before their logs are shown, to catch immediate failures
STATUS_REPORT_INTERVAL = 10.0  # seconds between updates of how long a service has been pending
BLOCKED_START_TIMEOUT = 30.0  # seconds for which `up -d` waits for a service that reports the same obstacle
_REMOVED = ServiceHealth("failed", "removed during the deployment", desired=0, ready=0, completed=0)


class ServiceOutcome(NamedTuple):
    """Describes a service after a failed deploy. `key` is its name in the compose file. `service` is None if it was removed."""

    key: str
    service: Service | None
    health: ServiceHealth

    @property
    def reason(self) -> str:
        return self.health.reason or self.health.summary

    @property
    def cause(self) -> str:
        return f"service {self.key}: {self.reason}"


class DeployFailed(CliError):
    """Reports that a deployment did not converge. cli/stack/watch/failure_report.py explains it in full.

    `heading` is set if the client stopped waiting, and the deployment continues. `others` holds the state of its other services,
    of which `updated` lists those that it changed.
    """

    def __init__(
        self,
        stack: str,
        failures: list[ServiceOutcome],
        others: list[ServiceOutcome],
        updated: list[str],
        heading: str = "",
    ) -> None:
        causes = [failure.cause for failure in failures]
        super().__init__("\n".join([heading, *causes] if heading else causes))
        self.stack = stack
        self.failures = failures
        self.others = others
        self.updated = updated
        self.heading = heading


class DeploymentMonitor:
    """Monitors the services in a deployment plan. `max_monitor_period` caps the seconds that new tasks must stay up."""

    def __init__(self, client: DaemonClient, plan: Plan, max_monitor_period: float = math.inf) -> None:
        steps = {step["Name"]: step for step in plan["Steps"] if step["Kind"] == "service"}
        self._client = client
        self._stack = plan["Name"]
        self._revision = plan.get("Revision")
        self._slow_start_logs = SlowStartLogs(client, self._stack)
        self._services: dict[str, Service] = {}  # from the last poll, by short name
        # each pending service's status, and when it was first seen
        self._last_status: dict[str, tuple[str, float]] = {}
        self._keys = {  # names in the compose file; the step of a removed service has none
            name: step.get("Key", "").removeprefix("services.") or name.removeprefix(f"{self._stack}_")
            for name, step in steps.items()
        }
        self._expected_services = {self._keys[name] for name, step in steps.items() if step["Action"] != "remove"}
        self._updated_services = [self._keys[name] for name, step in steps.items() if step["Action"] == "update"]
        self._replaced_services = {self._keys[name] for name, step in steps.items() if step.get("Order")}
        changed = {self._keys[name] for name, step in steps.items() if _has_new_tasks(step)}
        self._progress_log = ProgressLog(client.clock, changed & self._expected_services)
        self._convergence = {
            self._keys[name]: _follow_step(client.clock, step, max_monitor_period) for name, step in steps.items()
        }

    @property
    def service_names(self) -> list[str]:
        """The full names of the plan's services."""
        return [*self._keys]

    @property
    def reported_keys(self) -> list[str]:
        """The short names of the services whose outcome a log should show."""
        return [key for key in self._services if self._progress_log.expects_outcome(key)]

    @property
    def services(self) -> list[Service]:
        """The plan's services that existed at the last poll."""
        return [*self._services.values()]

    def poll_health(self) -> dict[str, ServiceHealth]:
        """Return each service's health, adjusted to its progress in the deployment, by short name."""
        states = {}
        self._services = {}
        for service, health in fetch_service_health(
            self._client, self._revision, label=[f"{STACK_LABEL}={self._stack}"]
        ):
            if key := self._keys.get(service["Spec"]["Name"]):
                self._services[key] = service
                states[key] = self._convergence[key].assess(service, health)
        return dict(sorted(states.items()))

    def watch_health(self) -> Iterator[dict[str, ServiceHealth]]:
        """Yield the result of `poll_health`, first immediately and then whenever it may have changed."""
        with closing(StackWatch(self._client, self._stack)) as watch:
            while True:
                polled_at = self._client.clock.monotonic()
                yield self.poll_health()
                # A burst of changes must not keep the manager busy with these requests.
                self._client.clock.sleep(max(MIN_HEALTH_REFRESH_INTERVAL, self._client.clock.monotonic() - polled_at))
                deadlines = (
                    polled_at + MAX_HEALTH_REFRESH_INTERVAL,
                    *(each.stable_at for each in self._convergence.values()),
                )
                watch.wait_for_change(min(at for at in deadlines if at > polled_at) - self._client.clock.monotonic())

    def wait_until_converged(self, lines: StatusLines, *, timeout: float = 0, strict: bool = False) -> bool:
        """Wait until all services converge, one fails, or `timeout` seconds pass. Return whether they converged.

        A service that waits for a user's approval counts as converged. Automatic rollbacks are awaited, so that the failure
        describes the final state. With `strict`, or if an update has failed, raise DeployFailed instead of returning False.
        """
        started_at = self._client.clock.monotonic()
        for states in self.watch_health():
            self._show_convergence(lines, states, strict=strict)
            self._show_slow_starts(lines)
            failed = self._find_failed(states)
            pending = [name for name, health in states.items() if not (health.is_healthy or health.awaits_approval)]
            is_decided = (failed or not pending) and not self._is_rolling_back(states)
            if is_decided or (timeout and self._client.clock.monotonic() - started_at > timeout):
                break
        lines.finish()
        self._warn_about_killed_tasks()

        pending = [name for name in pending if not self._only_awaits_removed_replicas(name)]
        if failed and (strict or any(self._convergence[name].has_update_failed for name in failed)):
            raise self.describe_failure(failed, states)
        if pending and strict:
            raise self.describe_failure(
                pending, states, f"timed out after {timeout:g}s waiting for services to converge:"
            )
        return not failed and not pending

    def wait_until_started(self, lines: StatusLines) -> None:
        """Wait until all containers have started, like `docker compose up -d`.

        Raises DeployFailed if an update fails, if a container cannot start, or if it stays blocked, for example by a missing node.
        """
        for states in self.watch_health():
            pending = {
                name: health
                for name, health in states.items()
                if not health.started or self._has_update_failed(name, health)
            }
            for name, health in pending.items():
                self._show_status(lines, name, health, strict=True)
            self._show_slow_starts(lines)
            failed = [name for name, health in pending.items() if health.failure_reason or health.dependency_failed]
            awaited = [name for name, health in pending.items() if not health.awaits_approval]
            blocked = [name for name in awaited if self._is_blocked(name, pending[name])]
            if (failed or blocked == awaited) and not self._is_rolling_back(states):
                break
        lines.finish()
        self._warn_about_killed_tasks()

        if failed:
            raise self.describe_failure(_with_started_failures(failed, states), states)
        if blocked:
            raise self.describe_failure(blocked, states, f"services could not start for {BLOCKED_START_TIMEOUT:g}s:")
        _warn_about_failures(states)

    def _warn_about_killed_tasks(self) -> None:
        """A deploy that changes nothing keeps the revision, whose kills were reported before."""
        warn_about_killed_tasks({key: self._services[key] for key in self._replaced_services & self._services.keys()})

    def _only_awaits_removed_replicas(self, name: str) -> bool:
        """As in Compose, the time that they take to stop does not make a deploy time out."""
        progress = read_progress(self._services[name])
        return bool(progress and progress.is_monitored)

    def _has_update_failed(self, name: str, health: ServiceHealth) -> bool:
        """Return whether the deploy has updated the service to a failing version, even if the managers keep that version."""
        if self._convergence[name].has_update_failed:
            return True
        policy = runtime_policy(self._services[name]["Spec"].get("Labels"))
        return policy.replaces_despite_failure and name in self._replaced_services and bool(health.failure_reason)

    def find_rolled_back_task(self, name: str) -> str:
        """Return the ID of the task whose failure made the managers restore the service's previous version, or ""."""
        update = self._services[name].get("UpdateStatus") or {}
        is_restored = self._convergence[name].has_update_failed and update.get("State") == "rollback_completed"
        return read_failed_task(self._services[name]) if is_restored else ""

    def _show_convergence(self, lines: StatusLines, states: dict[str, ServiceHealth], *, strict: bool) -> None:
        for name, health in states.items():
            is_raised = strict or self._convergence[name].has_update_failed
            self._show_status(lines, name, health, strict=is_raised)

    def _show_status(self, lines: StatusLines, name: str, health: ServiceHealth, *, strict: bool) -> None:
        text, color = self._status_line(name, health, strict=strict)
        is_logged = self._progress_log.admit_status(
            name, health, is_rolling_back=self._convergence[name].is_rolling_back
        )
        lines.set_status(name, text, color, transient=not is_logged)

    def _show_slow_starts(self, lines: StatusLines) -> None:
        for name, service in self._services.items():
            progress = read_progress(service)
            if progress and progress.seconds_left is not None:
                self._slow_start_logs.show(lines, name, service, progress.task_id)

    def _find_failed(self, states: dict[str, ServiceHealth]) -> list[str]:
        """Return the failed and the removed services. A failed dependency counts only if no service has failed itself."""
        failed = [name for name, health in states.items() if health.failure_reason or _never_stays_up(health)]
        failed = failed or [name for name, health in states.items() if health.dependency_failed]
        failed = failed or [name for name, health in states.items() if self._awaits_stopped_dependency(name, health)]
        return failed + sorted(self._expected_services - states.keys())

    def _awaits_stopped_dependency(self, name: str, health: ServiceHealth) -> bool:
        """Return whether the service waits for one that the deploy has not started. A restart or restore stops it only briefly."""
        return health.dependency_stopped and self._is_blocked(name, health)

    def _is_blocked(self, name: str, health: ServiceHealth) -> bool:
        return health.state == "troubled" and self._status_age(name) >= BLOCKED_START_TIMEOUT

    def _is_rolling_back(self, states: dict[str, ServiceHealth]) -> bool:
        return any(self._convergence[name].is_rolling_back for name in states)

    def describe_failure(self, names: list[str], states: dict[str, ServiceHealth], heading: str = "") -> DeployFailed:
        failures = [ServiceOutcome(name, self._services.get(name), states.get(name, _REMOVED)) for name in names]
        others = [ServiceOutcome(name, self._services[name], states[name]) for name in states if name not in names]
        updated = [name for name in self._updated_services if name not in names]
        return DeployFailed(self._stack, failures, others, updated, heading)

    def _status_age(self, name: str) -> float:
        """Return the seconds since the service's status last changed."""
        return self._client.clock.monotonic() - self._last_status.get(name, ("", self._client.clock.monotonic()))[1]

    def _status_line(self, name: str, health: ServiceHealth, *, strict: bool) -> tuple[str, str]:
        """Return a service's status text and color. With `strict`, omit the failure reason, which the raised error contains."""
        if health.failure_reason:
            return _name_failure(self._services[name]) if strict else health.failure_reason, "red"

        summary = _summarize(self._services[name], health)
        if health.is_healthy:
            return summary, "green"
        if self._last_status.get(name, ("",))[0] != health.summary:
            self._last_status[name] = health.summary, self._client.clock.monotonic()
        if elapsed := self._status_age(name) // STATUS_REPORT_INTERVAL * STATUS_REPORT_INTERVAL:
            summary += f", for {humanize_duration(elapsed).lower()}"
        return summary, "yellow"


def _summarize(service: Service, health: ServiceHealth) -> str:
    """Omit the task counts of a service that is not meant to be running."""
    if service.get("Stopped"):
        return "stopped" if health.is_healthy else health.summary
    if service["Spec"].get("Schedule"):
        return f"scheduled: {health.reason}" if health.reason else "scheduled"
    return health.summary


def _name_failure(service: Service) -> str:
    progress = read_progress(service)
    return progress.state if progress and progress.state in ("rolled back", "superseded") else "failed"


def _never_stays_up(health: ServiceHealth) -> bool:
    """Return whether the service keeps exiting with 0 before it counts as ready, so that waiting cannot help."""
    return health.cause == Reason.KEEPS_COMPLETING and not health.is_healthy


def _with_started_failures(failed: list[str], states: dict[str, ServiceHealth]) -> list[str]:
    """Prepend the services that have failed after they started, as a migration does, because they may be the cause."""
    return [name for name, health in states.items() if health.failure_reason and name not in failed] + failed


def _warn_about_failures(states: dict[str, ServiceHealth]) -> None:
    for name, health in states.items():
        if health.failure_reason:  # for example, an optional dependency
            echo(f"WARNING: service {name} has failed: {escape_control_chars(health.failure_reason)}", err=True)


def _follow_step(clock: Clock, step: Step, max_monitor_period: float) -> Convergence:
    """Return the decision for a plan's service. Without a recorded progress, unchanged tasks need not prove that they are stable."""
    changed = step["Action"] != "keep"
    follower = RevisionConvergence if "Key" in step else Convergence  # --no-recreate adds steps that were not deployed
    return follower(clock, changed=changed, max_monitor_period=max_monitor_period, has_new_tasks=_has_new_tasks(step))


def _has_new_tasks(step: Step) -> bool:
    return step["Action"] != "keep" or bool(step.get("Restarts"))
