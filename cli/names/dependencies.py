"""Follows `depends_on` among deployed services."""

from __future__ import annotations

from collections.abc import Iterable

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


def _dependency_names(service: Service) -> list[str]:
    stack = service_stack_name(service)
    keys = [dependency["Service"] for dependency in service["Spec"].get("DependsOn") or ()]
    return [cluster_service_name(stack, key) for key in keys] if stack else keys
