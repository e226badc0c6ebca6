"""Implements `StoreView` directly on the live tables. A view stays consistent until its reader awaits."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime

from manager.store.base import T
from manager.store.tables import ObjectTables


class LiveStoreView:
    """Reads from `tables`. `now` is the time at which the view was created."""

    def __init__(self, tables: ObjectTables, now: datetime) -> None:
        self._tables = tables
        self._now = now

    @property
    def revision(self) -> int:
        return self._tables.revision

    @property
    def now(self) -> datetime:
        return self._now

    def get(self, kind: type[T], id: str) -> T | None:
        return self._tables[kind].objects.get(id)

    def all(self, kind: type[T]) -> Collection[T]:
        return self._tables[kind].objects.values()

    def find(self, kind: type[T], index: str, key: str) -> Sequence[T]:
        return self._tables[kind].find(index, key)

    def latest(self, kind: type[T], index: str, key: str) -> Iterator[T]:
        return self._tables[kind].latest(index, key)

    def sizes(self, kind: type[T], index: str) -> Mapping[str, int]:
        return self._tables[kind].sizes(index)

    def size(self, kind: type[T], index: str, key: str) -> int:
        return self._tables[kind].size(index, key)

    def count(self, kind: type[T]) -> int:
        return len(self._tables[kind].objects)
