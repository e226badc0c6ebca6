"""Selects the status lines of a deploy that are printed without a terminal, where each one stays in a log.

1. A service gets one line when it reaches its outcome. An unchanged, healthy one gets none, unless the deploy changes no service.
2. An obstacle, or a rollback, is printed once, if the service has been pending for OBSTACLE_DELAY. A wait for approval
   is printed immediately, because it ends the command's wait.
3. Any other wait is printed after LONG_WAIT, and then at growing intervals.
"""

from __future__ import annotations

from collections.abc import Collection

from cli.api.clock import Clock
from cli.service.health import ServiceHealth

OBSTACLE_DELAY = 10.0  # seconds
LONG_WAIT = 60.0  # seconds
MAX_REPORT_INTERVAL = 300.0  # seconds; CI systems cancel a job that is silent for too long


class ProgressLog:
    """Remembers what was printed. `changed` names the services that the deploy creates, updates or runs again."""

    def __init__(self, clock: Clock, changed: Collection[str]) -> None:
        self._clock = clock
        self._started_at = clock.monotonic()
        self._changed = changed
        self._awaited: set[str] = set()  # the services that were not running, or have had a line
        self._next_report_after: dict[str, float] = {}  # seconds since the start
        self._obstacles: set[tuple[str, str]] = set()  # service and reason

    def admit_status(self, name: str, health: ServiceHealth, *, is_rolling_back: bool) -> bool:
        """Return whether to print the service's status now, and record that."""
        if health.failure_reason:
            return True
        if health.is_healthy:
            return self.expects_outcome(name) or bool(health.reason)

        if not health.started:
            self._awaited.add(name)

        waited = self._clock.monotonic() - self._started_at
        is_obstacle = (health.state == "troubled" or is_rolling_back) and waited >= OBSTACLE_DELAY
        if (is_obstacle or health.awaits_approval) and (name, health.reason) not in self._obstacles:
            self._obstacles.add((name, health.reason))
        elif waited < self._next_report_after.get(name, LONG_WAIT):
            return False

        self._awaited.add(name)
        self._next_report_after[name] = waited + min(max(waited, LONG_WAIT), MAX_REPORT_INTERVAL)
        return True

    def expects_outcome(self, name: str) -> bool:
        return not self._changed or name in self._changed or name in self._awaited
