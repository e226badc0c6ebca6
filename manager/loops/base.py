"""Defines the control loop interface. Loops never call each other and communicate only through the store.

The driver handles leadership, batching and retries. For every event it collects the affected keys from each loop, reconciles them
against a fresh view and commits the result. A key is retried after a version conflict.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Protocol

import msgspec

from common.ids import random_object_id
from manager.state.slots import IdGenerator
from manager.store.base import Change, ObjectChange, StoredObject, StoreView


class Requeue(msgspec.Struct, frozen=True):
    """Requests that `key` be reconciled again at `at`, even if nothing changes."""

    key: str
    at: datetime


class ControlLoop(Protocol):
    name: str
    serial: bool  # commit after each key, because keys compete for the same resources

    @property
    def kinds(self) -> tuple[type[StoredObject], ...]:
        """The object types whose changes this loop receives."""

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
