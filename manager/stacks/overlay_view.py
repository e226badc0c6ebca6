"""A view that includes uncommitted changes, for validating each part of a transaction against the earlier parts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any

from manager.store.base import StoredObject, T, View
from manager.store.indices import indices_of
from manager.store.tables import Table


class OverlayView:
    """A View that layers uncommitted puts and deletes over another view."""

    def __init__(self, view: View) -> None:
        self._base = view
        self._tables: dict[type, Table] = {}
        self._shadowed_ids: dict[type, set[str]] = {}

    def put(self, object: StoredObject) -> None:
        table = self._table(type(object))
        table.set(table.objects.get(object.id), object)
        self._shadowed_ids[type(object)].add(object.id)

    def delete(self, object: StoredObject) -> None:
        table = self._table(type(object))
        if (existing := table.objects.get(object.id)) is not None:
            table.set(existing, None)
        self._shadowed_ids[type(object)].add(object.id)

    @property
    def revision(self) -> int:
        return self._base.revision

    @property
    def now(self) -> datetime:
        return self._base.now

    def get(self, kind: type[T], id: str) -> T | None:
        if id not in self._shadowed_ids.get(kind, ()):
            return self._base.get(kind, id)
        result: T | None = self._tables[kind].objects.get(id)
        return result

    def all(self, kind: type[T]) -> Sequence[T]:
        objects: list[T] = [*self._without_shadowed(kind, self._base.all(kind)), *self._overlay_objects(kind)]
        return objects

    def find(self, kind: type[T], index: str, key: str) -> Sequence[T]:
        table: Any = self._tables.get(kind)
        if table is None:
            return self._base.find(kind, index, key)
        objects: list[T] = [*self._without_shadowed(kind, self._base.find(kind, index, key)), *table.find(index, key)]
        return objects

    def latest(self, kind: type[T], index: str, key: str) -> Iterator[T]:
        return reversed(self.find(kind, index, key))

    def count(self, kind: type[T]) -> int:
        hidden = sum(self._base.get(kind, id) is not None for id in self._shadowed_ids.get(kind, ()))
        return self._base.count(kind) - hidden + len(self._overlay_objects(kind))

    def size(self, kind: type[T], index: str, key: str) -> int:
        return len(self.find(kind, index, key))

    def sizes(self, kind: type[T], index: str) -> Mapping[str, int]:
        overlay = self._tables[kind].sizes(index) if kind in self._tables else {}
        keys = {**self._base.sizes(kind, index), **overlay}
        return {key: size for key in keys if (size := len(self.find(kind, index, key)))}

    def _table(self, kind: type) -> Table:
        if kind not in self._tables:
            self._tables[kind], self._shadowed_ids[kind] = Table(indices_of(kind)), set()
        return self._tables[kind]

    def _overlay_objects(self, kind: type) -> list[Any]:
        return [*self._tables[kind].objects.values()] if kind in self._tables else []

    def _without_shadowed(self, kind: type, objects: Iterable[Any]) -> list[Any]:
        hidden = self._shadowed_ids.get(kind, ())
        return [object for object in objects if object.id not in hidden]
