"""Tracks the leases that managers request for tasks on shared storage (`Task.lease_id`). This module has no clock and no I/O.

Such a task has no replica nodes, so only acknowledged heartbeats renew its lease. Managers rely on a lease only after the node
has confirmed it (manager/loops/tasks/silence_decision.py).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from common.model import SECOND, Task
from common.model.volume_placement import DEFAULT_FAILOVER_AFTER
from worker.storage.fencing.deadlines import SAFETY_MARGIN

TASK_LEASE_DURATION = DEFAULT_FAILOVER_AFTER / SECOND - SAFETY_MARGIN  # seconds


class _Request(NamedTuple):
    lease_id: str
    received_at: float


class TaskLeases:
    def __init__(self) -> None:
        self._requests: dict[str, _Request] = {}  # by task ID

    def __bool__(self) -> bool:
        return bool(self._requests)

    def assign(self, tasks: Iterable[Task], now: float) -> None:
        """Replace the requests. `now` is 0 for those that the previous daemon stored, because it may have confirmed them."""
        known = self._requests
        self._requests = {}
        for task in tasks:
            if not task.lease_id:
                continue
            request = known.get(task.id)
            is_known = request is not None and request.lease_id == task.lease_id
            self._requests[task.id] = request if request and is_known else _Request(task.lease_id, now)

    def find_active_lease(self, task_id: str, last_acked_heartbeat: float) -> str:
        """Return the ID of the task's lease, or "".

        A lease starts with the first renewal after its request. An earlier one may be old, and would stop the task immediately.
        """
        request = self._requests.get(task_id)
        return request.lease_id if request and last_acked_heartbeat > request.received_at else ""
