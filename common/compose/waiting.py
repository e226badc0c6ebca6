"""Who waits for whom in a project: each service's `depends_on` is read once, whatever is asked of it."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from common import ways
from common.compose.faults import ComposeError
from common.compose.values import as_str_list

_MAX_CYCLE_SEARCH = 100  # services among which a circle is looked for that can be shown


def parse_depends_on(value: Any, where: str) -> dict[str, Any]:
    """`depends_on`, short or long, by the other services' names."""
    return value if isinstance(value, dict) else dict.fromkeys(as_str_list(value, where))


class DependencyGraph:
    def __init__(self, services: Mapping[str, Mapping[str, Any]]) -> None:
        self._dependencies: dict[str, dict[str, Any]] = {}
        for name, service in services.items():
            with suppress(ComposeError):  # it is told with its own service
                self._dependencies[name] = parse_depends_on(service.get("depends_on"), "")

    @cached_property
    def must_complete(self) -> frozenset[str]:
        """The services whose end others wait for."""
        given = (item for found in self._dependencies.values() for item in found.items())
        conditions = ((name, options.get("condition")) for name, options in given if isinstance(options, dict))
        return frozenset(name for name, condition in conditions if condition == "service_completed_successfully")

    @cached_property
    def _components(self) -> dict[str, str]:
        return ways.strong_components(self._dependencies)

    def find_cycle(self, name: str, other: str) -> list[str] | None:
        """By which services `name` waits for itself where it waits for `other`, both ends included; empty where they are too many to tell,
        None where it does not."""
        if name not in self._components or self._components[name] != self._components.get(other):
            return None
        found = ways.shortest_path([other], name, lambda one: self._dependencies.get(one, ()), _MAX_CYCLE_SEARCH)
        return [name, *found] if found else []
