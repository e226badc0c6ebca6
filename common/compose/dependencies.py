"""Translates `depends_on` of a compose service into the dependencies that its tasks wait for."""

from __future__ import annotations

from typing import Any

from common.compose.dependency_graph import parse_depends_on
from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.names import StackContext
from common.compose.values import as_bool, as_str

Spec = dict[str, Any]
CONDITIONS = {
    "service_started": "started",
    "service_healthy": "healthy",
    "service_completed_successfully": "completed",
}


def translate_dependencies(name: str, value: Any, names: StackContext, where: str) -> list[Spec]:
    """Return the dependencies, sorted by service name.

    Dependencies that can never be met are dropped with a note instead of rejected, because such files work where `depends_on` is
    ignored.
    """
    where = f"{where}.depends_on"
    dependencies = []
    for other, options in parse_depends_on(value, where).items():
        dependency = _dependency(other, options, f"{where}.{other}")
        if other not in names.compose["services"] and dependency.get("Required", True):
            names.notes.append(f"Ignoring {where}.{other}: the service is not defined in the file")
        elif (cycle := names.dependency_graph.find_cycle(name, other)) is not None:
            detail = f": {' → '.join(cycle)}" if cycle else ""
            names.notes.append(f"Ignoring {where}.{other}: service {name} has a dependency cycle{detail}")
        else:
            dependencies.append(dependency)
    return sorted(dependencies, key=lambda dependency: str(dependency["Service"]))


def _dependency(name: str, value: Any, where: str) -> Spec:
    entry = check_compose_keys(value, ("condition", "restart", "required"), where)
    condition = as_str(entry.get("condition"), f"{where}.condition") or "service_started"
    if condition not in CONDITIONS:
        raise ComposeError(f"{where}.condition", f"unknown condition {condition!r}: use {', '.join(CONDITIONS)}")
    required = as_bool(entry.get("required", True), f"{where}.required")
    dependency: Spec = {"Service": name, "Condition": CONDITIONS[condition]}
    if as_bool(entry.get("restart"), f"{where}.restart"):
        dependency["Restart"] = True
    return dependency if required else {**dependency, "Required": False}
