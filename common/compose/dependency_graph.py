"""Builds the dependency graph of a project, parsing each service's `depends_on` only once."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from common.compose.errors import ComposeError
from common.compose.values import as_str_list
from common.specs import graph

_MAX_CYCLE_SEARCH = 100  # services visited when looking for a cycle to display


def parse_depends_on(value: Any, where: str) -> dict[str, Any]:
    """Return `depends_on`, in short or long syntax, as a map keyed by service name."""
    return value if isinstance(value, dict) else dict.fromkeys(as_str_list(value, where))


class DependencyGraph:
    def __init__(self, services: Mapping[str, Mapping[str, Any]]) -> None:
        self._dependencies: dict[str, dict[str, Any]] = {}
        for name, service in services.items():
            with suppress(ComposeError):  # reported when that service is translated
                self._dependencies[name] = parse_depends_on(service.get("depends_on"), "")

    @cached_property
    def services_that_must_complete(self) -> frozenset[str]:
        """Return the services that other services depend on with `service_completed_successfully`."""
        edges = (item for targets in self._dependencies.values() for item in targets.items())
        conditions = ((name, options.get("condition")) for name, options in edges if isinstance(options, dict))
        return frozenset(name for name, condition in conditions if condition == "service_completed_successfully")

    @cached_property
    def _components(self) -> dict[str, str]:
        return graph.strongly_connected_components(self._dependencies)

    def find_cycle(self, name: str, other: str) -> list[str] | None:
        """Return the cycle that contains the edge from `name` to `other`. It starts and ends at `name`.

        Return None if there is no cycle, and an empty list if the cycle is too large to display.
        """
        if name not in self._components or self._components[name] != self._components.get(other):
            return None
        path = graph.shortest_path(
            [other], name, lambda service: self._dependencies.get(service, ()), _MAX_CYCLE_SEARCH
        )
        return [name, *path] if path else []
