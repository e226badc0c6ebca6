"""Defines the control loop interface. Loops never call each other and communicate only through the store.

The driver handles leadership, batching and retries. For every event it collects the affected keys from each loop, reconciles them
against a fresh view and commits the result. A key is retried after a version conflict.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum, auto
from typing import Protocol

import msgspec

from common.ids import random_object_id
from common.model import TaskState
from manager.state.tasks.slots import IdGenerator
from manager.store.base import Change, ObjectChange, StoredObject, StoreView


class Requeue(msgspec.Struct, frozen=True):
    """Requests that `key` be reconciled again at `at`, even if nothing changes."""

    key: str
    at: datetime


class TaskEvent(StrEnum):
    """Classifies task changes. They are nearly all of a store's changes, and most loops need only some of them."""

    SCHEDULING = auto()  # the allocator or the scheduler updated a task that was not assigned yet
    PROGRESS = auto()  # an assigned task changed, but has not exited and has the same desired state
    LIFECYCLE = auto()  # any other change, including all for which `task_lifecycle_changed` is true


def classify_task_change(change: ObjectChange) -> TaskEvent:
    before, after = change.as_tasks()
    if before is None or after is None or before.desired_state is not after.desired_state:
        return TaskEvent.LIFECYCLE
    old, new, assigned = before.status.state, after.status.state, TaskState.ASSIGNED.order
    if old.order < assigned:
        return TaskEvent.SCHEDULING if new.order <= assigned else TaskEvent.LIFECYCLE
    return TaskEvent.PROGRESS if old.order <= new.order and not new.terminal else TaskEvent.LIFECYCLE


class ControlLoop(Protocol):
    name: str
    serial: bool  # commit after each key, because keys compete for the same resources

    @property
    def kinds(self) -> tuple[type[StoredObject] | TaskEvent, ...]:
        """The object types whose changes this loop receives. `Task` stands for every `TaskEvent`."""

    def keys(self, change: ObjectChange) -> Iterable[str]:
        """Return the keys that a change affects. Must run in constant time and never scan the store."""

    def start(self, view: StoreView) -> Iterable[str]:
        """Return the keys to reconcile at the start of a leadership term."""

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        """Return the changes that bring `key` to its desired state. Must be pure: `view.now` is the only clock."""


class TaskCreatingLoop:
    """Base class for loops that create tasks. `ids` generates the task IDs."""

    def __init__(self, ids: IdGenerator = random_object_id) -> None:
        self._new_id = ids
