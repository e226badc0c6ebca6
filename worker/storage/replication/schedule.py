"""Decides when a sync group's next sync starts. It has no clock: all times are seconds, and callers pass monotonic timestamps.

Syncs run at the volumes' interval for as long as they are cheap. Each one is charged for its freeze, its hooks and its CPU time, and
an expensive group is synced less often.

The default interval shrinks from SYNC_INTERVAL to FAST_SYNC_INTERVAL while the volumes change and each sync is cheap on its own. A
busy group would spend its saved-up cooldown on that and slow its writers down, so the allowance does not apply. Load comes in bursts,
so a group that was busy stays at SYNC_INTERVAL for a minute: otherwise each burst would begin with extra syncs. An idle group is
checked less often the longer it has been idle, until it is back at SYNC_INTERVAL.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass

from common.model import VolumePlacementSpec

FAST_SYNC_INTERVAL = 1.0
SYNC_INTERVAL = 5.0  # the longest default without hooks
SLOW_SYNC_INTERVAL = 60.0  # the default with hooks, and the longest interval of an idle, failing or CPU-bound volume
_BURST_ALLOWANCE = 15.0  # cooldown that cheap syncs can save up, so that one slow freeze does not increase the lag
_BURST_ALLOWANCE_WITH_SHADOWS = 60.0
_MAX_REST_WITH_SHADOWS = 1.0  # between the end of a slow sync and the next one
_REPORT_THRESHOLD = 2  # the real interval is reported if it exceeds this multiple of the configured one
_REPORT_TOLERANCE = 0.25  # and again after it has changed by this fraction

# The cooldown is a multiple of each cost: a factor of 50 limits that cost to 2% of the time.
_FREEZE_FACTOR = 50
_FREEZE_FACTOR_WITH_EXPLICIT_INTERVAL = 10
_FREEZE_FACTOR_WITH_SHADOWS = 10  # such a freeze reads little, and is long only while the node is busy
_HOOK_FACTOR = 20
_CPU_FACTOR = 20
_CPU_FACTOR_WITH_SHADOWS = 3  # the work follows the change, so waiting mostly makes the next sync larger
_IDLE_CPU_FACTOR = 200
# These also limit an interval below SYNC_INTERVAL.
_FAST_CPU_FACTOR_WITH_SHADOWS = 10
_FAST_DURATION_FACTOR = 3  # for what the scanner's CPU time omits, such as flushes, the network and other syncs
_FAST_WRITE_RATE = 2 * 10**6  # bytes per second; a faster writer is busy, and would lose throughput to more syncs
_SUSTAINED_SYNCS = 3  # the first two syncs may both read everything
_BUSY_PERIOD = 60.0  # seconds at SYNC_INTERVAL after _SUSTAINED_SYNCS expensive syncs in a row


@dataclass
class VolumeSyncCost:
    """Accumulates what a sync costs, even if it fails. `cpu_seconds` is the scanner's, and is None if no scan has finished."""

    frozen_seconds: float = 0.0
    hook_seconds: float = 0.0
    cpu_seconds: float | None = None
    has_shadows: bool = False
    changed_bytes: int = 0
    queued_seconds: float = 0.0  # behind the syncs of other groups


def sync_interval(spec: VolumePlacementSpec) -> float:
    """Return the longest interval between syncs that stay within their budgets."""
    return spec.every / 10**9 or (SLOW_SYNC_INTERVAL if spec.pre_copy or spec.post_copy else SYNC_INTERVAL)


class VolumeSyncSchedule:
    """Tracks one group's syncs.

    No periodic sync starts before `cooldown_until`. Before `idle_until`, one starts only if the volume is seen to have changed.
    `stretched_interval` is the interval that the cost of syncs enforces, or 0 if that is close to the configured one.
    """

    def __init__(self) -> None:
        self.cooldown_until = self.idle_until = -math.inf
        self._started = self._duration = 0.0
        self._rest = 0.0
        self._backoff = 0.0
        self._last_enforced_interval = 0.0
        self.stretched_interval = 0
        self._cooldowns = deque([0.0] * _SUSTAINED_SYNCS, maxlen=_SUSTAINED_SYNCS)
        self._affordable_interval = SYNC_INTERVAL
        self._expensive_syncs = 0  # in a row
        self._busy_until = -math.inf
        self._changed_at = -math.inf  # the start of the last sync that found a change

    @property
    def sustained_cooldown(self) -> float:
        """Return the interval that the budgets have enforced for several syncs in a row."""
        return min(self._cooldowns)

    def record_success(
        self, spec: VolumePlacementSpec, started: float, finished: float, cost: VolumeSyncCost, *, is_idle: bool
    ) -> None:
        """Record a sync that updated at least one replica. `is_idle` means that all replicas already had the current data."""
        self._charge(spec, started, finished, cost)
        self._backoff = 0.0
        self._update_affordable_interval(started, finished, cost)
        if not is_idle:
            self._changed_at = started
        if is_idle and not spec.pre_copy:  # the hook is what changes such a volume
            # A sync without a scan relied on timestamps alone, so checking them again is as good as another sync.
            delay = math.inf if cost.cpu_seconds is None else cost.cpu_seconds * _IDLE_CPU_FACTOR
            self.idle_until = started + min(delay, SLOW_SYNC_INTERVAL)

    def record_failure(self, spec: VolumePlacementSpec, started: float, finished: float, cost: VolumeSyncCost) -> None:
        self._charge(spec, started, finished, cost)
        self._backoff = min(max(2 * self._backoff, SYNC_INTERVAL), SLOW_SYNC_INTERVAL)

    def record_replica_failure(self) -> None:
        """Record that the last sync left a replica behind. Each sync retries it, which can be expensive."""
        self._affordable_interval = SYNC_INTERVAL

    def record_reconnection(self) -> None:
        """Record that an unreachable replica node has returned. Its data is stale, so the cost of earlier syncs delays nothing."""
        self.cooldown_until = -math.inf
        self._backoff = 0.0

    def _charge(self, spec: VolumePlacementSpec, started: float, finished: float, cost: VolumeSyncCost) -> None:
        allowance = _BURST_ALLOWANCE
        if cost.has_shadows and not (spec.pre_copy or spec.post_copy):
            allowance = _BURST_ALLOWANCE_WITH_SHADOWS

        if spec.every:
            cooldown = cost.frozen_seconds * _FREEZE_FACTOR_WITH_EXPLICIT_INTERVAL
        else:
            cpu_factor = _CPU_FACTOR_WITH_SHADOWS if cost.has_shadows else _CPU_FACTOR
            cpu_cooldown = min((cost.cpu_seconds or 0.0) * cpu_factor, SLOW_SYNC_INTERVAL)
            freeze_factor = _FREEZE_FACTOR_WITH_SHADOWS if cost.has_shadows else _FREEZE_FACTOR
            cooldown = max(cost.frozen_seconds * freeze_factor, cpu_cooldown)
        cooldown = max(cooldown, cost.hook_seconds * _HOOK_FACTOR)
        self._cooldowns.append(cooldown)
        self.cooldown_until = max(self.cooldown_until, started - allowance) + cooldown
        self._started, self._duration, self.idle_until = started, finished - started, -math.inf
        self._rest = min(self._duration, _MAX_REST_WITH_SHADOWS if cost.has_shadows else SYNC_INTERVAL)
        self._update_stretched_interval(spec, max(cooldown, self._duration))

    def _update_affordable_interval(self, started: float, finished: float, cost: VolumeSyncCost) -> None:
        interval = _compute_affordable_interval(cost, finished - started)
        self._expensive_syncs = self._expensive_syncs + 1 if interval >= SYNC_INTERVAL else 0
        if self._expensive_syncs >= _SUSTAINED_SYNCS:
            self._busy_until = finished + _BUSY_PERIOD
        self._affordable_interval = SYNC_INTERVAL if finished < self._busy_until else interval

    def _update_stretched_interval(self, spec: VolumePlacementSpec, enforced: float) -> None:
        sustained = min(enforced, self._last_enforced_interval)  # ignores a single slow sync, such as the first
        self._last_enforced_interval = enforced
        if sustained <= _REPORT_THRESHOLD * sync_interval(spec):
            self.stretched_interval = 0
        elif not math.isclose(sustained, self.stretched_interval, rel_tol=_REPORT_TOLERANCE):
            self.stretched_interval = round(sustained)

    def interval_at(self, spec: VolumePlacementSpec, now: float) -> float:
        """Return the time from a sync, or from a check of an idle group, to the next one."""
        if spec.every or spec.pre_copy or spec.post_copy:
            return sync_interval(spec)
        return min(max(FAST_SYNC_INTERVAL, self._affordable_interval, now - self._changed_at), SYNC_INTERVAL)

    def next_start(self, spec: VolumePlacementSpec, max_interval: float = math.inf) -> float:
        """Return when the next periodic sync is due. `max_interval` overrides a longer interval, but not the cooldown."""
        interval = self._backoff or self.interval_at(spec, self._started)
        delay = max(min(interval, max_interval), self._duration + self._rest)
        return max(self._started + delay, self.cooldown_until)


def _compute_affordable_interval(cost: VolumeSyncCost, duration: float) -> float:
    freeze_factor = _FREEZE_FACTOR_WITH_SHADOWS if cost.has_shadows else _FREEZE_FACTOR
    cpu_factor = _FAST_CPU_FACTOR_WITH_SHADOWS if cost.has_shadows else _CPU_FACTOR
    return max(
        cost.frozen_seconds * freeze_factor,
        (cost.cpu_seconds or 0.0) * cpu_factor,
        cost.changed_bytes / _FAST_WRITE_RATE,
        (cost.queued_seconds + duration) * _FAST_DURATION_FACTOR,
    )
