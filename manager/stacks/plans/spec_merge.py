"""Carries the difference between two specs into a third, as a three-way merge in which that difference wins."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from operator import attrgetter
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from common.model import ServiceSpec

_ABSENT = object()
_EntryKey = Callable[[Any], Hashable]
_SETS = (
    "capability_add", "capability_drop", "constraints", "groups", "hosts", "nameservers", "options", "preferences", "search",
)  # fmt: skip
# What identifies an entry, by the name of its list. Any other list, such as a command, is one setting.
_ENTRY_KEYS: dict[str, _EntryKey] = {
    "env": lambda entry: entry.partition("=")[0],
    "mounts": attrgetter("target"),
    "ports": attrgetter("host_ip", "published_port", "target_port", "protocol"),
    "ulimits": attrgetter("name"),
    "web": attrgetter("host_path"),
    **dict.fromkeys(_SETS, repr),
}


def merge_spec_change(live: ServiceSpec, old: ServiceSpec, new: ServiceSpec) -> ServiceSpec:
    """Return `live` with the settings in which `new` differs from `old`."""
    merged: ServiceSpec = _merge(live, old, new)
    return merged


def _merge(live: Any, old: Any, new: Any, field: str = "") -> Any:
    if old == new:
        return live
    if live == old or old is _ABSENT or new is _ABSENT:
        return new
    if isinstance(live, Struct):
        return _merge_structs(live, old or type(live)(), new or type(live)())
    if isinstance(live, dict):
        return _merge_maps(live, old or {}, new or {})
    if isinstance(live, list) and field in _ENTRY_KEYS:
        return _merge_lists(live, old, new, _ENTRY_KEYS[field])
    return new


def _merge_structs(live: Struct, old: Struct, new: Struct) -> Struct:
    fields = {}
    for name in live.__struct_fields__:
        fields[name] = _merge(getattr(live, name), getattr(old, name), getattr(new, name), name)
    return replace(live, **fields)


def _merge_maps(live: dict[Any, Any], old: dict[Any, Any], new: dict[Any, Any]) -> dict[Any, Any]:
    merged = {}
    for key in live | new:
        value = _merge(live.get(key, _ABSENT), old.get(key, _ABSENT), new.get(key, _ABSENT))
        if value is not _ABSENT:
            merged[key] = value
    return merged


def _merge_lists(live: list[Any], old: list[Any], new: list[Any], key_of: _EntryKey) -> list[Any]:
    """An entry whose key has changed, such as a route with another hostname, is recognized by its position."""
    live_entries = {key_of(entry): entry for entry in live}
    old_entries = {key_of(entry): entry for entry in old}
    new_entries = {key_of(entry): entry for entry in new}
    for before, after in zip(old_entries, [*new_entries], strict=False):
        if before not in new_entries and after not in old_entries and after not in live_entries:
            new_entries[before] = new_entries.pop(after)
    return [*_merge_maps(live_entries, old_entries, new_entries).values()]
