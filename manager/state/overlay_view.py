"""A view that includes uncommitted changes, for validating each part of a transaction against the earlier parts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any

from common.model import Task, TaskState
from manager.store.base import Change, DeleteObject, StoredObject, StoreView, T
from manager.store.indices import indices_of
from manager.store.tables import ObjectTable


class UncommittedChangesView:
    """A StoreView that layers uncommitted puts and deletes over another view."""

    def __init__(self, view: StoreView) -> None:
        self._base = view
        self._tables: dict[type, ObjectTable] = {}
        self._shadowed: dict[type, ObjectTable] = {}  # objects of the base view that were replaced or deleted

    def put(self, object: StoredObject) -> None:
        table = self._shadow(object)
        table.set(table.objects.get(object.id), object)

    def delete(self, object: StoredObject) -> None:
        table = self._shadow(object)
        if (existing := table.objects.get(object.id)) is not None:
            table.set(existing, None)

    @property
    def revision(self) -> int:
        return self._base.revision

    @property
    def now(self) -> datetime:
        return self._base.now

    def get(self, kind: type[T], id: str) -> T | None:
        if kind not in self._tables:
            return self._base.get(kind, id)
        result: T | None = self._tables[kind].objects.get(id)
        return result or (None if id in self._shadowed[kind].objects else self._base.get(kind, id))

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
        if kind not in self._tables:
            return self._base.count(kind)
        return self._base.count(kind) - len(self._shadowed[kind].objects) + len(self._tables[kind].objects)

    def size(self, kind: type[T], index: str, key: str) -> int:
        return len(self.find(kind, index, key))

    def sizes(self, kind: type[T], index: str) -> Mapping[str, int]:
        sizes = Counter(self._base.sizes(kind, index))
        if kind in self._tables:
            sizes.update(self._tables[kind].sizes(index))
            sizes -= Counter(self._shadowed[kind].sizes(index))
        return sizes

    def _shadow(self, object: StoredObject) -> ObjectTable:
        """Hide the base view's version of the object, and return the table of uncommitted objects of its kind."""
        kind: type[Any] = type(object)
        if kind not in self._tables:
            self._tables[kind], self._shadowed[kind] = ObjectTable(indices_of(kind)), ObjectTable(indices_of(kind))
        if object.id not in self._shadowed[kind].objects and (stored := self._base.get(kind, object.id)):
            self._shadowed[kind].set(None, stored)
        return self._tables[kind]

    def _overlay_objects(self, kind: type) -> list[Any]:
        return [*self._tables[kind].objects.values()] if kind in self._tables else []

    def _without_shadowed(self, kind: type, objects: Iterable[Any]) -> list[Any]:
        hidden = self._shadowed[kind].objects if kind in self._shadowed else ()
        return [object for object in objects if object.id not in hidden]


def view_after_changes(view: StoreView, changes: Iterable[Change]) -> UncommittedChangesView:
    """Return the state after the changes, without the tasks that they remove."""
    planned = UncommittedChangesView(view)
    for change in changes:
        object = change.object
        if isinstance(change, DeleteObject) or (isinstance(object, Task) and object.desired_state is TaskState.REMOVE):
            planned.delete(object)
        else:
            planned.put(object)
    return planned


def committed_view(view: StoreView) -> StoreView:
    """Return the view without any uncommitted changes."""
    while isinstance(view, UncommittedChangesView):
        view = view._base
    return view
