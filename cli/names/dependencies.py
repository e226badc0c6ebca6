"""Follows `depends_on` among deployed services."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from cli.names.services import Service, service_stack_name
from common.compose.service_names import cluster_service_name


def sort_by_dependencies(services: Iterable[Service]) -> list[Service]:
    """Sort services so that dependencies come first."""
    by_name = {service["Spec"]["Name"]: service for service in services}
    ordered: dict[str, Service] = {}
    visited: set[str] = set()

    def visit(name: str) -> None:
        if name not in by_name or name in visited:
            return
        visited.add(name)
        service = by_name[name]
        for dependency in _dependency_names(service):
            visit(dependency)
        ordered[name] = service

    for name in sorted(by_name):
        visit(name)
    return [*ordered.values()]


def find_dependents(services: Iterable[Service], candidates: Iterable[Service]) -> list[Service]:
    """Return the other `candidates` that depend on one of `services`, directly or indirectly."""
    names = {service["Spec"]["Name"] for service in services}
    dependents = []
    for candidate in sort_by_dependencies(candidates):
        name = candidate["Spec"]["Name"]
        if name not in names and not names.isdisjoint(_dependency_names(candidate)):
            names.add(name)
            dependents.append(candidate)
    return dependents


def find_restart_dependents(services: Iterable[Service], candidates: Iterable[Service]) -> list[Service]:
    """Like `find_dependents`, but follow only the dependencies with `restart: true`."""
    names = {service["Spec"]["Name"] for service in services}
    dependents = []
    for candidate in sort_by_dependencies(candidates):
        spec = candidate["Spec"]
        keys = (dependency["Service"] for dependency in spec.get("DependsOn") or () if dependency.get("Restart"))
        followed = {cluster_service_name(service_stack_name(candidate), key) for key in keys}
        if spec["Name"] not in names and followed & names:
            names.add(spec["Name"])
            dependents.append(candidate)
    return dependents


def find_dependencies(
    services: Iterable[Service], candidates: Iterable[Service], *, only_blocking: bool
) -> list[Service]:
    """Return the other `candidates` that `services` depend on, directly or indirectly.

    `only_blocking` omits optional dependencies and migrations, without which a service that has run before can start.
    """
    pending = [*services]
    unvisited = {candidate["Spec"]["Name"]: candidate for candidate in candidates}
    for service in pending:
        unvisited.pop(service["Spec"]["Name"], None)

    dependencies = []
    while pending:
        names = _dependency_names(pending.pop(), only_blocking=only_blocking)
        found = [unvisited.pop(name) for name in names if name in unvisited]
        dependencies += found
        pending += found
    return dependencies


def _is_blocking(dependency: Mapping[str, Any]) -> bool:
    return bool(dependency.get("Required", True)) and dependency.get("Condition") != "completed"


def _dependency_names(service: Service, *, only_blocking: bool = False) -> list[str]:
    stack = service_stack_name(service)
    dependencies = service["Spec"].get("DependsOn") or ()
    keys = [dependency["Service"] for dependency in dependencies if _is_blocking(dependency) or not only_blocking]
    return [cluster_service_name(stack, key) for key in keys] if stack else keys
