"""Implements the control loops' work queue: a deduplicated FIFO of keys per loop, plus timers for requeued keys.

The queue does no I/O. It receives events, takes the time from views and returns batches of changes, which the driver commits.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import islice

import msgspec

from common.clock import is_in_future
from common.model import Task
from manager.loops.base import ControlLoop, Requeue, TaskEvent, classify_task_change
from manager.loops.cluster.clock_repair import ClockRepairLoop
from manager.store.base import Change, CommitEvent, StoreView

MAX_BATCH_KEYS = 256
MAX_BATCH_CHANGES = 2000  # soft limit


class ReconcileBatch(msgspec.Struct, frozen=True):
    """Holds one loop's changes for some of its keys, to be committed atomically."""

    loop: int
    keys: list[str]
    changes: list[Change]


class ControlLoopError(Exception):
    """A loop raised an exception, which is fatal to the manager. The cause is chained."""


class ReconcileQueue:
    def __init__(self, loops: Sequence[ControlLoop]) -> None:
        self._loops = loops
        self._keys: list[dict[str, None]] = [{} for _ in loops]
        self._subscribers: dict[type | TaskEvent, list[tuple[ControlLoop, dict[str, None]]]] = {}  # with their queues
        for loop, queue in zip(loops, self._keys, strict=True):
            for kind in loop.kinds:
                for topic in TaskEvent if kind is Task else (kind,):
                    self._subscribers.setdefault(topic, []).append((loop, queue))
        self._timer_heap: list[tuple[datetime, int, str]] = []
        self._timers: dict[tuple[int, str], datetime] = {}
        self._now: datetime | None = None  # time of the previous view

    def start(self, view: StoreView) -> None:
        for number, loop in enumerate(self._loops):
            self._enqueue(number, loop.start(view))

    def observe(self, event: CommitEvent) -> None:
        for change in event.changes:
            topic: type | TaskEvent = type(change.object)
            if topic is Task:
                topic = classify_task_change(change)
            for loop, queue in self._subscribers.get(topic, ()):
                for key in loop.keys(change):
                    queue[key] = None

    @property
    def wake_at(self) -> datetime | None:
        return self._timer_heap[0][0] if self._timer_heap else None

    def reconcile_next(self, view: StoreView) -> ReconcileBatch | None:
        """Reconcile some keys of the first loop that has any. Return the batch, which may be empty, or None if no key is due."""
        now = view.now
        clock_reset = self._now is not None and is_in_future(self._now, now)
        self._now = now
        if clock_reset:
            self._start_clock_repair(view)
        self._fire_timers(now, clock_reset)
        return next((self._build_batch(number, view) for number, keys in enumerate(self._keys) if keys), None)

    def backlog(self) -> dict[str, int]:
        return {loop.name: len(queue) for loop, queue in zip(self._loops, self._keys, strict=True)}

    def retry(self, batch: ReconcileBatch) -> None:
        self._enqueue(batch.loop, batch.keys)

    def _enqueue(self, number: int, keys: Iterable[str]) -> None:
        for key in keys:
            self._keys[number][key] = None

    def _build_batch(self, number: int, view: StoreView) -> ReconcileBatch:
        loop, queue = self._loops[number], self._keys[number]
        batch = ReconcileBatch(number, [], [])
        touched: set[tuple[type, str]] = set()
        for key in [*islice(queue, 1 if loop.serial else MAX_BATCH_KEYS)]:
            del queue[key]
            changes = self._reconcile_key(number, loop, view, key)
            # A serial loop's batch has one key, so its many changes cannot overlap with those of another.
            objects = set() if loop.serial else {(type(change.object), change.object.id) for change in changes}
            if not touched.isdisjoint(objects):
                queue[key] = None
                break
            touched |= objects
            batch.keys.append(key)
            batch.changes.extend(changes)
            if len(batch.changes) >= MAX_BATCH_CHANGES:
                break
        return batch

    def _reconcile_key(self, number: int, loop: ControlLoop, view: StoreView, key: str) -> list[Change]:
        changes: list[Change] = []
        try:
            for result in loop.reconcile(view, key):
                if isinstance(result, Requeue):
                    self._set_timer(number, result)
                else:
                    changes.append(result)
        except Exception as error:
            raise ControlLoopError(f"the {loop.name} loop failed on {key!r}: {error!r}") from error
        return changes

    def _set_timer(self, number: int, requeue: Requeue) -> None:
        current = self._timers.get((number, requeue.key))
        if current is None or requeue.at < current:
            self._timers[number, requeue.key] = requeue.at
            heapq.heappush(self._timer_heap, (requeue.at, number, requeue.key))

    def _start_clock_repair(self, view: StoreView) -> None:
        for number, loop in enumerate(self._loops):
            if isinstance(loop, ClockRepairLoop):
                self._enqueue(number, loop.start(view))

    def _fire_timers(self, now: datetime, clock_reset: bool) -> None:
        """Enqueue the keys whose timers are due. If the clock was set back, all timers are invalid and fire immediately."""
        while self._timer_heap and (clock_reset or self._timer_heap[0][0] <= now):
            at, number, key = heapq.heappop(self._timer_heap)
            if self._timers.get((number, key)) == at:
                del self._timers[number, key]
                self._keys[number][key] = None
