"""How one version's JSON differs from the next, as data: fields that came or went, and values that changed.

Endpoints write every field that any version has; the rules of `changes` take away what the client's version does not have.
A path's parts are names, or "*" for every item of a list or a map.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from worker.api.versions.asked import ApiVersion


class VersionRule(Protocol):
    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        """Change an answer in place for a client who knows these versions."""


@dataclass(frozen=True)
class AddedIn:
    """Fields that are there from a version on."""

    version: ApiVersion
    paths: tuple[str, ...]

    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        if newest < self.version:
            _remove_fields(value, self.paths)


@dataclass(frozen=True)
class RemovedIn:
    """Fields that are gone from a version on."""

    version: ApiVersion
    paths: tuple[str, ...]

    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        if oldest >= self.version:
            _remove_fields(value, self.paths)


@dataclass(frozen=True)
class DefaultsBefore:
    """Fields of the object at a path that were there until a version also where they say nothing."""

    version: ApiVersion
    path: str
    fields: Mapping[str, Any]

    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        if oldest < self.version:
            for found in _objects_at(value, _split_path(self.path)):
                found |= {name: nothing for name, nothing in self.fields.items() if name not in found}


@dataclass(frozen=True)
class TransformBefore:
    """What the object at a path was like until a version."""

    version: ApiVersion
    path: str
    change: Callable[[dict[str, Any]], None]

    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        if newest < self.version:
            for found in _objects_at(value, _split_path(self.path)):
                self.change(found)


def _remove_fields(value: Any, paths: Iterable[str]) -> None:
    for path in paths:
        *folders, name = _split_path(path)
        for parent in _objects_at(value, folders):
            parent.pop(name, None)


def _split_path(path: str) -> list[str]:
    return path.split(".") if path else []


def _objects_at(value: Any, parts: list[str]) -> Iterator[dict[str, Any]]:
    """The objects at a path; none where the path ends early."""
    if not parts:
        if isinstance(value, dict):
            yield value
        return
    name, *rest = parts
    if name == "*":
        items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
        for item in items:
            yield from _objects_at(item, rest)
    elif isinstance(value, dict) and name in value:
        yield from _objects_at(value[name], rest)
