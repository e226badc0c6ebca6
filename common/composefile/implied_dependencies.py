"""Makes a service depend on those whose containers it shares, as Docker Compose does when it loads a project."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from common.compose.dependency_graph import parse_depends_on
from common.compose.errors import ComposeError
from common.compose.sharing import list_namespace_owners, list_volume_owners
from common.text.suggest import did_you_mean

Entry = dict[str, Any]


def add_implied_dependencies(services: Mapping[str, Entry]) -> dict[str, Entry]:
    """Raises ComposeError if a service shares with itself, or with one that is not defined."""
    return {name: _with_implied_dependencies(name, services) for name in services}


def _with_implied_dependencies(name: str, services: Mapping[str, Entry]) -> Entry:
    service = services[name]
    where = f"services.{name}"
    volume_owners = list_volume_owners(service, where)
    owners = [*list_namespace_owners(service, where), *(("volumes_from", owner) for owner in volume_owners)]
    if not owners:
        return service

    dependencies = dict(parse_depends_on(service.get("depends_on"), f"{where}.depends_on"))
    for key, owner in owners:
        if owner == name:
            raise ComposeError(f"{where}.{key}", "must name another service")
        if owner not in services:
            raise ComposeError(f"{where}.{key}", f"service {owner!r} is not defined{did_you_mean(owner, services)}")
        dependencies.setdefault(owner, {"condition": "service_started"})
    return {**service, "depends_on": dependencies}
