"""Follows a service's update status after a direct change, as Docker's client does. cli/service/watch.py renders it.

Stack deploys read their recorded outcome instead (cli/stack/watch/progress.py).
"""

from __future__ import annotations

import math

from cli.api.clock import Clock
from cli.service.health import Service, ServiceHealth, update_monitor_period
from common.text.update_failure import summarize_update_failure

_UPDATING_STATES = ("updating", "rollback_started")
_FINISHED_STATES = ("completed", "rollback_completed")


class Convergence:
    """Follows one service from the moment at which a command has applied its change.

    `changed` means that the command changed the service. Otherwise, the service's update status describes an earlier command.
    `rollback_requested` means that a rollback is the desired outcome. `max_monitor_period` caps the seconds that tasks must stay up.
    """

    def __init__(
        self,
        clock: Clock,
        *,
        changed: bool,
        rollback_requested: bool = False,
        max_monitor_period: float = math.inf,
        has_new_tasks: bool = True,
    ) -> None:
        self._clock = clock
        self._changed = changed
        self._rollback_requested = rollback_requested
        self._max_monitor_period = max_monitor_period
        self._has_new_tasks = has_new_tasks
        self._update_state = ""
        self.stable_at = math.inf  # when the tasks will have been healthy for long enough, on the monotonic clock
        self.has_update_failed = False

    @property
    def is_rolling_back(self) -> bool:
        return self.has_update_failed and self._update_state == "rollback_started"

    @property
    def has_update_finished(self) -> bool:
        return self._changed and self._update_state in _FINISHED_STATES

    def assess(self, service: Service, health: ServiceHealth) -> ServiceHealth:
        """Return the managers' `health`, adjusted so that "well" means converged and a `failure_reason` is final."""
        update = service.get("UpdateStatus") or {}
        self._update_state = update.get("State", "")
        self._changed |= self._update_state == "updating"  # the command repeats one that was interrupted
        was_rolled_back = self._update_state.startswith("rollback") and not self._rollback_requested
        was_paused = self._update_state.endswith("paused") and health.state == "failed"
        self.has_update_failed = self._changed and (was_rolled_back or was_paused)

        if self.is_rolling_back:
            health = health._replace(state="changing", reason="restoring the previous version", dependency_failed=False)
        elif self._changed and was_rolled_back:
            health = health._replace(state="failed", reason=summarize_update_failure(update["Message"]))
        elif health.failure_reason and self._update_state in _UPDATING_STATES:
            health = health._replace(state="changing")  # the update's failure action decides

        if not health.is_healthy:
            self.stable_at = math.inf
            return health
        period = min(update_monitor_period(service, health), self._max_monitor_period)
        return self._await_monitor_period(health, period if self._has_new_tasks else 0)

    def _await_monitor_period(self, health: ServiceHealth, period: float) -> ServiceHealth:
        now = self._clock.monotonic()
        self.stable_at = min(self.stable_at, now + period)
        if now < self.stable_at:
            return health._replace(state="changing", reason="verifying that tasks are stable")
        return health
