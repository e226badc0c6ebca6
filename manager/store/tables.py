"""Holds the state in memory: one table per kind, with immutable objects by ID and a map from index keys to IDs.

Every operation except `copy` takes constant time per object and key. manager/store/transaction.py handles versions and events.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Reversible
from typing import Any

from manager.store.base import KINDS, StoredObject
from manager.store.indices import KeyExtractor, StoreIndex, indices_of, normalized_name

Bucket = str | dict[str, None]  # a single ID (the common case), or IDs in insertion order
Buckets = dict[str, Bucket]  # by key


class ObjectTable:
    """Stores and indexes the objects of one kind."""

    def __init__(self, indices: Mapping[str, StoreIndex]) -> None:
        self.objects: dict[str, Any] = {}
        self._buckets: dict[str, Buckets] = {name: {} for name in indices}
        self._case_insensitive = {name for name, index in indices.items() if index.ignores_case}
        self._indices = [(index.keys, self._buckets[name]) for name, index in indices.items()]
        self._indices_by_source: dict[Callable[[Any], Any], list[tuple[KeyExtractor, Buckets]]] = {}
        for name, index in indices.items():
            self._indices_by_source.setdefault(index.source, []).append((index.keys, self._buckets[name]))

    def find(self, index: str, key: str) -> list[Any]:
        """Return the objects under `key`. Raises KeyError if this kind has no such index."""
        key = key.lower() if index in self._case_insensitive else key
        return [self.objects[id] for id in _bucket_ids(self._buckets[index], key)]

    def latest(self, index: str, key: str) -> Iterator[Any]:
        return (self.objects[id] for id in reversed(_bucket_ids(self._buckets[index], key)))

    def sizes(self, index: str) -> dict[str, int]:
        return {key: 1 if isinstance(ids, str) else len(ids) for key, ids in self._buckets[index].items()}

    def size(self, index: str, key: str) -> int:
        ids = self._buckets[index].get(key, ())
        return 1 if isinstance(ids, str) else len(ids)

    def set(self, before: Any | None, after: Any | None) -> None:
        """Replace `before` with `after`. None means that the object does not exist."""
        if after is None:
            self._remove(before)
        elif before is None:
            self._add(after)
        else:
            self._replace(before, after)

    def copy_into(self, empty: ObjectTable) -> None:
        empty.objects.update(self.objects)
        for name, buckets in self._buckets.items():
            copied = empty._buckets[name]
            copied.update(buckets)
            copied.update({key: ids.copy() for key, ids in buckets.items() if isinstance(ids, dict)})

    def is_name_taken(self, object: Any) -> bool:
        name = normalized_name(object) if "name" in self._buckets else ""
        return bool(name) and any(id != object.id for id in _bucket_ids(self._buckets["name"], name))

    def _add(self, object: Any) -> None:
        self.objects[object.id] = object
        for keys, buckets in self._indices:
            for key in keys(object):
                _add_to_bucket(buckets, key, object.id)

    def _remove(self, object: Any) -> None:
        del self.objects[object.id]
        for keys, buckets in self._indices:
            for key in dict.fromkeys(keys(object)):
                _remove_from_bucket(buckets, key, object.id)

    def _replace(self, before: Any, after: Any) -> None:
        id = after.id
        self.objects[id] = after
        for source, indices in self._indices_by_source.items():
            if source(before) != source(after):
                for keys, buckets in indices:
                    _move_between_buckets(buckets, keys(before), keys(after), id)


def _move_between_buckets(buckets: Buckets, old: Iterable[str], new: Iterable[str], id: str) -> None:
    """Move the ID from the `old` keys to the `new` ones. It keeps its position under a key that is in both."""
    if old == new:
        return
    stale = {*old}
    for key in new:
        stale.discard(key)
        _add_to_bucket(buckets, key, id)
    for key in stale:
        _remove_from_bucket(buckets, key, id)


def _bucket_ids(buckets: Buckets, key: str) -> Reversible[str]:
    bucket = buckets.get(key, ())
    return (bucket,) if isinstance(bucket, str) else bucket


def _add_to_bucket(buckets: Buckets, key: str, id: str) -> None:
    bucket = buckets.setdefault(key, id)
    if isinstance(bucket, dict):
        bucket[id] = None
    elif bucket != id:
        buckets[key] = {bucket: None, id: None}


def _remove_from_bucket(buckets: Buckets, key: str, id: str) -> None:
    bucket = buckets[key]
    if isinstance(bucket, dict):
        del bucket[id]
        if bucket:
            return
    del buckets[key]


class ObjectTables:
    """Holds the tables of all kinds at one revision."""

    def __init__(self) -> None:
        self.revision = 0
        self._tables: dict[type, ObjectTable] = {kind: ObjectTable(indices_of(kind)) for kind in KINDS}

    def __getitem__(self, kind: type) -> ObjectTable:
        return self._tables[kind]

    def set(self, before: StoredObject | None, after: StoredObject | None) -> None:
        latest = after if after is not None else before
        self._tables[type(latest)].set(before, after)

    def copy(self) -> ObjectTables:
        """Return tables that share the immutable objects with these, but are unaffected by later changes."""
        copied = ObjectTables()
        copied.revision = self.revision
        for kind, table in self._tables.items():
            table.copy_into(copied[kind])
        return copied

    def objects(self) -> Iterator[StoredObject]:
        for table in self._tables.values():
            yield from table.objects.values()
