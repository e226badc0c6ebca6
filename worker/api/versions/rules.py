"""Defines declarative rules for how JSON responses differ between API versions.

Handlers emit the fields of all versions, and the rules in worker/api/versions/changes.py adapt the response to the client's version. A
path is a dot-separated list of names, where "*" matches every item of a list or map.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from worker.api.versions.negotiation import ApiVersion


class ApiVersionRule(Protocol):
    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        """Modify a response in place for a client that expects the versions from `oldest` to `newest`."""


@dataclass(frozen=True)
class FieldsAddedInVersion:
    """Declares fields that were added in `version`."""

    version: ApiVersion
    paths: tuple[str, ...]

    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        if newest < self.version:
            _remove_fields(value, self.paths)


@dataclass(frozen=True)
class FieldsRemovedInVersion:
    """Declares fields that were removed in `version`."""

    version: ApiVersion
    paths: tuple[str, ...]

    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        if oldest >= self.version:
            _remove_fields(value, self.paths)


@dataclass(frozen=True)
class FieldDefaultsBeforeVersion:
    """Declares fields of the object at `path` that API versions before `version` always included, even when empty."""

    version: ApiVersion
    path: str
    fields: Mapping[str, Any]

    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        if oldest < self.version:
            for target in _objects_at(value, _split_path(self.path)):
                target |= {name: default for name, default in self.fields.items() if name not in target}


@dataclass(frozen=True)
class TransformBeforeVersion:
    """Declares a function that converts the object at `path` to its form before `version`."""

    version: ApiVersion
    path: str
    transform: Callable[[dict[str, Any]], None]

    def apply(self, value: Any, oldest: ApiVersion, newest: ApiVersion) -> None:
        if newest < self.version:
            for target in _objects_at(value, _split_path(self.path)):
                self.transform(target)


def _remove_fields(value: Any, paths: Iterable[str]) -> None:
    for path in paths:
        *parents, name = _split_path(path)
        for parent in _objects_at(value, parents):
            parent.pop(name, None)


def _split_path(path: str) -> list[str]:
    return path.split(".") if path else []


def _objects_at(value: Any, parts: list[str]) -> Iterator[dict[str, Any]]:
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
