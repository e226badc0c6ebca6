"""How far a rolling update is: which slots are still old, which are on their way, settled or failed. Derived, never stored."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from functools import cached_property
from itertools import islice

import msgspec

from common.model import EPOCH, Node, Service, Task, TaskState, UpdateConfig
from common.model.service import Canary
from common.model.task import UNHEALTHY
from manager.loops.pauses import APART, ends_at
from manager.scheduler.filters import node_allows
from manager.state.slots import ENDED_ALONE, by_slot, finished, live, may_restart, nanoseconds, stopped, usual
from manager.state.specs import outdated
from manager.state.trials import requires_approval
from manager.store.base import View

# After which a task that no node takes holds no place in the batch, unless an old one serves on.
PATIENCE = timedelta(seconds=1)
ATTEMPTS = 3  # new tasks that may fail beside an old one that serves on, before it goes


class Slot(msgspec.Struct, frozen=True):
    """`old`, `new`: live tasks by version; `recent`: tasks of the present version born in this update, oldest first.
    `homeless_since`: when nothing was left to wait for, and still no node took the new task."""

    number: int
    old: list[Task]
    new: list[Task]
    recent: list[Task]
    failures: list[Task]
    homeless_since: datetime | None = None

    @property
    def placed(self) -> bool:
        """Whether an old task has a node: without one it serves nobody, and may give way at any time."""
        return any(task.status.state.order >= TaskState.ASSIGNED.order for task in self.old)

    @property
    def failed(self) -> bool:
        return bool(self.failures)

    @property
    def serving(self) -> Task:
        """The old task that serves on while its successor starts."""
        return next(filter(_runs, reversed(self.old)), self.old[-1])

    @property
    def tries(self) -> int:
        """New tasks that have failed in a row."""
        return self.failures[-1].tries + 1 if self.failures else 0

    @property
    def settled_at(self) -> datetime | None:
        return next((task.settled_at for task in self.recent if task.settled_at), None)

    @property
    def done_at(self) -> datetime | None:
        """When this update's attempt on the slot ended, well or not; None before that."""
        return self.failures[-1].status.timestamp if self.failures else self.settled_at


class Rollout:
    """One look at one service's update."""

    def __init__(self, view: View, service: Service, config: UpdateConfig) -> None:
        self.config = config
        self._view = view
        self._service = service
        status = service.update_status
        self._began = status.started_at if status and status.started_at else EPOCH
        self._trial, self._canary = service.trial, service.spec.canary or Canary()
        tasks = view.find(Task, "service", service.id)
        self._quiet_since = _quiet_since(view, tasks)
        slots = [tasks for tasks in by_slot(tasks).values() if any(map(live, tasks)) or finished(service, tasks)]
        self.slots = [*map(self._slot, slots)]

    @cached_property
    def dirty(self) -> list[Slot]:
        """Slots that may get their new task now, those first whose old one does not run."""
        found = [slot for slot in self.slots if slot.old and not slot.new]
        found.sort(key=lambda slot: (any(map(_runs, slot.old)), slot.number))
        return found if self._trial is None else self._to_try(found)

    def _to_try(self, waiting: list[Slot]) -> list[Slot]:
        """Of these, the ones of the canary. Slots that were of another one before it are among them: nobody approved what they have."""
        size = self._canary.tasks
        if requires_approval(self._service):
            size = min(size, len(self.slots) - 1)  # one slot keeps the approved version
        free = max(size - len(self.tried), 0)
        others = (slot for slot in waiting if not self._is_tried(slot) and self._may_stay(slot))
        return [*filter(self._is_tried, waiting), *islice(others, free)]

    def _may_stay(self, slot: Slot) -> bool:
        """Of a global service, whether the slot's node may have the new version too."""
        node = None if slot.number else self._view.get(Node, slot.old[-1].node_id)
        return node is None or node_allows(node, self._service.spec.task_template)

    def _is_tried(self, slot: Slot) -> bool:
        assert self._trial is not None
        newest = max((task.spec_version.index for task in slot.old), default=0)
        done = any(map(self._is_done, slot.recent[-1:]))
        return bool(slot.new) or slot.failed or done or newest > self._trial.before

    @property
    def busy(self) -> list[Slot]:
        """Slots whose new task has neither settled nor failed, and may still do so."""
        pending = (slot for slot in self.slots if slot.new and slot.recent and slot.done_at is None)
        return [slot for slot in pending if not self._is_homeless(slot)]

    @cached_property
    def homeless(self) -> list[Slot]:
        """Slots whose new task no node takes."""
        return [slot for slot in self.slots if self._is_homeless(slot)]

    @property
    def broken(self) -> list[Slot]:
        """Slots whose new task failed, and none runs after it."""
        return [slot for slot in self.slots if slot.failed and not any(map(_runs, slot.new))]

    @property
    def left(self) -> str:
        """What is not as it should be, to follow on a sentence."""
        text = ""
        if homeless := self.homeless:
            text += f"; tasks that no node takes: {len(homeless)}: {homeless[0].new[-1].status.err}"
        if broken := self.broken:
            text += f"; tasks that failed: {len(broken)}: {broken[0].failures[-1].status.err}"
        return text

    @property
    def blocked(self) -> list[Slot]:
        """Of these, the ones whose old task serves on, and may be what is in the way."""
        return [slot for slot in self.homeless if slot.old]

    @property
    def doubtful_until(self) -> datetime | None:
        """When the next new task counts as one that no node takes."""
        return min(filter(None, map(self._homeless_at, self.slots)), default=None)

    def _is_homeless(self, slot: Slot) -> bool:
        return slot.homeless_since is not None and self._homeless_at(slot) is None

    def _homeless_at(self, slot: Slot) -> datetime | None:
        """None where it is already, or will not be."""
        patience = max(PATIENCE, nanoseconds(self.config.monitor)) if slot.old else PATIENCE
        return ends_at(slot.homeless_since, patience, self._view.now) if slot.homeless_since else None

    @property
    def settling(self) -> list[Task]:
        """New tasks that run and are healthy, which this update has not yet taken note of."""
        tasks = (task for slot in self.slots for task in slot.new if task in slot.recent)
        return [task for task in tasks if task.settled_at is None and self._serves(task)]

    @property
    def relapsed(self) -> list[Task]:
        """Tasks of the canary that are to settle anew: they ran well, and do not any more, or a manager's clock was wrong."""
        future = self._view.now + APART
        known = ((task, task.settled_at) for slot in self.tried for task in slot.new if _runs(task))
        return [task for task, at in known if at and (at > future or not self._serves(task))]

    @property
    def overtaken(self) -> list[Slot]:
        """Slots whose new task runs beside the old one, which can go, or has done its work."""
        return [
            slot
            for slot in self.slots
            if slot.old and (any(map(self._serves, slot.new)) or any(map(self._is_done, slot.recent)))
        ]

    @property
    def superseded(self) -> list[Task]:
        """Beside a canary: tasks in whose slots the version before runs, too. An update that another one cut short left them."""
        others = (slot.old for slot in self.slots if self._trial and len(slot.old) > 1 and not self._is_tried(slot))
        kept = ((next(filter(self._is_usual, old), None), old) for old in others)
        return [task for one, old in kept if one for task in old if task is not one]

    def _is_usual(self, task: Task) -> bool:
        return task.spec_version == usual(self._service) and self._serves(task)

    @property
    def mixed(self) -> bool:
        """Whether any task is still old."""
        return any(slot.old for slot in self.slots)

    @property
    def complete(self) -> bool:
        return not self.mixed and not self.busy

    @cached_property
    def tried(self) -> list[Slot]:
        """Slots of the canary."""
        return [slot for slot in self.slots if self._trial and self._is_tried(slot)]

    @property
    def well_since(self) -> datetime | None:
        """Since when all of the canary runs, or has done its work; None where some of it does not."""
        moments = [self._well_since(slot) for slot in self.tried]
        known = [*filter(None, moments)]
        return max(known) if known and len(known) == len(moments) else None

    def _well_since(self, slot: Slot) -> datetime | None:
        done = (task.status.timestamp for task in slot.recent[-1:] if self._is_done(task))
        return next((task.settled_at for task in slot.new if task.settled_at), next(done, None))

    @property
    def watched_until(self) -> datetime | None:
        """When the last of what was replaced so far has been watched for long enough; None where all of it was."""
        monitor = nanoseconds(self.config.monitor)
        done = (slot.done_at for slot in self.slots if slot.done_at)
        return max(filter(None, (ends_at(at, monitor, self._view.now) for at in done)), default=None)

    def too_many_failures(self) -> Task | None:
        """The task whose failure was one too many. One that finds no node while the old one runs has failed too."""
        failed = [slot.failures[-1] for slot in self.slots if slot.failed]
        failed += [slot.new[-1] for slot in self.blocked if not slot.failed]
        too_many = len(failed) > self.config.max_failure_ratio * len(self.slots)
        return max(failed, key=lambda task: task.status.timestamp) if failed and too_many else None

    def _slot(self, tasks: list[Task]) -> Slot:
        alive = [task for task in tasks if live(task)]
        old = [task for task in alive if self._is_old(task)]
        since = min(self._began, self._trial.since) if self._trial else self._began
        recent = [t for t in tasks if t.created_at >= since and t.spec_version == self._service.spec_version]
        judged = (task for task in recent if task.created_at >= self._began and not self._given_up(task, recent))
        failures = [task for task in judged if self._failed(task)]
        new = [task for task in alive if task not in old]
        return Slot(tasks[0].slot, old, new, recent, failures, self._homeless_since(new))

    def _homeless_since(self, new: list[Task]) -> datetime | None:
        status = new[-1].status if new else None
        if status is None or not status.err or status.state.order >= TaskState.ASSIGNED.order:
            return None
        return max(new[-1].created_at, self._quiet_since) if self._quiet_since else None

    def _given_up(self, task: Task, recent: list[Task]) -> bool:
        """A canary that was replaced before it ended, as when its node was lost: how it ended says nothing of its version."""
        if self._trial is None or live(task):
            return False
        later = (other for other in recent if other.created_at > task.created_at)
        successor = min(later, key=lambda other: other.created_at, default=None)
        return successor is not None and not successor.tries

    def _failed(self, task: Task) -> bool:
        """It ended by itself or became unhealthy, before it settled or while it was still watched."""
        sick = _sick(task) and not self._serves(task)
        if not sick and (task.status.state not in ENDED_ALONE or self._is_done(task)):
            return False
        watched = nanoseconds(self.config.monitor)
        return self._trial is not None or task.settled_at is None or task.status.timestamp - task.settled_at <= watched

    def _serves(self, task: Task) -> bool:
        """Healthy, or as healthy as it gets: without a canary, nor an update_config that says what to do then, an update goes on."""
        gate = self._service.spec.update_config
        tolerant = self._trial is None and (gate is None or self.config.failure_action == "continue")
        return _runs(task) and (task.status.healthy or (tolerant and _sick(task)))

    def _is_done(self, task: Task) -> bool:
        return task.status.state is TaskState.COMPLETE and not may_restart(self._service, task)

    def _is_old(self, task: Task) -> bool:
        service = self._service
        if task.spec_version == service.spec_version:
            return False
        if outdated(service, task.spec_version.index):
            return True
        node = self._view.get(Node, task.node_id)
        return node is None or not node_allows(node, service.spec.task_template)


def _quiet_since(view: View, tasks: Sequence[Task]) -> datetime | None:
    """When the service's last ended task was gone; None while one still stops, which may make room for another."""
    ended = [task for task in tasks if not live(task)]
    if not all(stopped(view, task) for task in ended):
        return None
    return max((task.status.timestamp for task in ended), default=EPOCH)


def _runs(task: Task) -> bool:
    return task.status.state == TaskState.RUNNING


def _sick(task: Task) -> bool:
    """It runs on although its health check fails."""
    return _runs(task) and UNHEALTHY in task.status.err
