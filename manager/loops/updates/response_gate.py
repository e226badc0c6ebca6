"""Decides what it means for an update that its new tasks mostly respond with 5xx (manager/controllers/requests/comparison.py).

Times count from when the first new task settled.

1. Without a suspicion, or once no old task is left, the update proceeds.
2. A conclusive suspicion counts as a failure of every new task, but only after TRIAL_PERIOD, in which the application may recover.
3. Any other holds the update until MAX_TRIAL_PERIOD, so that a quiet route can receive enough requests.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from common.clock import pending_deadline
from common.model import Service, Task
from common.model.web import UpdateSuspicion
from manager.loops.updates.rollout import TRIAL_PERIOD, Rollout

MAX_TRIAL_PERIOD = timedelta(seconds=30)


class ResponseGate(NamedTuple):
    """`failed_task` is a copy that has the suspicion as its error, which is not stored."""

    held_until: datetime | None = None
    failed_task: Task | None = None


def check_responses(service: Service, rollout: Rollout, now: datetime) -> ResponseGate:
    suspicion = _find_current_suspicion(service)
    if suspicion is None or not rollout.has_old_tasks:
        return ResponseGate()
    settled = [(task.settled_at, task) for slot in rollout.slots for task in slot.new if task.settled_at]
    if not settled:
        return ResponseGate()

    settled_at, task = min(settled, key=lambda pair: pair[0])
    period = TRIAL_PERIOD if suspicion.is_conclusive else MAX_TRIAL_PERIOD
    if deadline := pending_deadline(settled_at, period, now):
        return ResponseGate(held_until=deadline)
    if not suspicion.is_conclusive or len(settled) <= rollout.config.max_failure_ratio * len(rollout.slots):
        return ResponseGate()
    return ResponseGate(failed_task=replace(task, status=replace(task.status, err=suspicion.description)))


def _find_current_suspicion(service: Service) -> UpdateSuspicion | None:
    """Ignore the record of an earlier update that the controller has yet to remove."""
    suspicion = service.update_suspicion
    status = service.update_status
    if suspicion is None or status is None or suspicion.update_started_at != status.started_at:
        return None
    return suspicion if suspicion.spec_version == service.spec_version.index else None
