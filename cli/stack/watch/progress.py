"""Follows a service through a stack deploy. The managers record the outcome in the revision, and this module only presents it."""

from __future__ import annotations

import math
from typing import NamedTuple

from cli.service.convergence import Convergence
from cli.service.health import Service, ServiceHealth, monitor_period_override
from common.reasons import Reason


class DeployProgress(NamedTuple):
    """Holds a service's `Progress` (manager/api/services/deploy_progress.py)."""

    state: str
    error: str = ""
    task_id: str = ""
    is_ready: bool = False
    is_waiting: bool = False
    seconds_left: int | None = None
    monitored_seconds: float = 0
    is_monitored: bool = False


def read_progress(service: Service) -> DeployProgress | None:
    """Return None if the revision records no progress for the service."""
    raw = service.get("Progress")
    if raw is None:
        return None
    return DeployProgress(
        state=raw["State"],
        error=raw.get("Error", ""),
        task_id=raw.get("TaskID", ""),
        is_ready=raw.get("Ready", False),
        is_waiting=raw.get("Waiting", False),
        seconds_left=raw.get("SecondsLeft"),
        monitored_seconds=raw.get("MonitoredSeconds", 0),
        is_monitored=raw.get("Monitored", False),
    )


class RevisionConvergence(Convergence):
    """Reads the recorded progress. Without one, it follows the service's update status, as Docker's client does."""

    _has_converged = False

    def assess(self, service: Service, health: ServiceHealth) -> ServiceHealth:
        progress = read_progress(service)
        if progress is None:
            return super().assess(service, health)

        self._update_state = (service.get("UpdateStatus") or {}).get("State", "")
        self.has_update_failed = False
        if progress.state == "deploying":
            return self._assess_deploying(service, health, progress)
        if progress.error:
            return self._assess_failure(health, progress)
        if health.failure_reason and self._update_state == "updating":
            return health._replace(state="changing")  # a later update, which decides for itself
        if health.cause == Reason.KEEPS_COMPLETING:
            return health._replace(state="well")  # each run has been long enough for the deploy
        return health

    def _assess_deploying(self, service: Service, health: ServiceHealth, progress: DeployProgress) -> ServiceHealth:
        if progress.is_ready:
            return self._assess_ready(health, progress)
        if service.get("Stopped"):
            interrupted = health._replace(state="failed", reason="stopped during the deployment")
            return health if self._has_converged else interrupted

        self._has_converged = False
        if progress.seconds_left is not None:
            time_left = _format_time_left(progress.seconds_left)
            health = health._replace(reason=f"{health.reason} ({time_left})" if health.reason else time_left)
        if progress.is_waiting or health.failure_reason or health.dependency_failed:
            return health._replace(state="changing", started=False, dependency_failed=False)
        if health.is_healthy and self._update_state != "paused":  # a canary that awaits approval is paused
            return health._replace(state="changing")
        return health

    def _assess_ready(self, health: ServiceHealth, progress: DeployProgress) -> ServiceHealth:
        """Wait for the recorded result, unless the command waits for only a part of the monitor period."""
        awaited = min(monitor_period_override(default=math.inf), self._max_monitor_period)
        remaining = awaited - progress.monitored_seconds
        self._has_converged = remaining <= 0
        if self._has_converged:
            return health
        self.stable_at = self._clock.monotonic() + remaining  # only schedules the next poll
        has_running_tasks = health.ready > health.completed
        return health._replace(state="changing", reason="verifying that tasks are stable" if has_running_tasks else "")

    def _assess_failure(self, health: ServiceHealth, progress: DeployProgress) -> ServiceHealth:
        is_rolled_back = progress.state == "rolled back"
        self.has_update_failed = progress.state != "failed" or self._update_state.endswith("paused")
        if self.is_rolling_back:
            return health._replace(state="changing", reason="restoring the previous version", dependency_failed=False)
        if progress.state == "failed" and (health.failure_reason or health.dependency_failed):
            return health

        reason = progress.error
        if is_rolled_back and self._update_state == "rollback_paused":
            reason += f"; the previous version failed too: {health.reason}"
        return health._replace(state="failed" if is_rolled_back or health.has_ended else "failing", reason=reason)


def _format_time_left(seconds: int) -> str:
    minutes = math.ceil(seconds / 60)
    return "less than a minute left" if minutes <= 1 else f"{minutes} minutes left"
