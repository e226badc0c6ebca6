"""Reads which services a spec shares namespaces with, through `network_mode`, `ipc` or `pid` with `service:NAME`.

The service with such a key is a *sharer*, and NAME is its *owner*. manager/state/tasks/sidecars.py forms their groups.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.model import ServiceSpec, TaskSpec
from common.specs.single_node import NAMESPACE_FIELDS, referenced_service


def list_owner_names(template: TaskSpec | None) -> list[str]:
    """Return the full name of each service whose namespaces the tasks join."""
    container = template.container_spec if template else None
    if container is None:
        return []
    names = (referenced_service(getattr(container, field)) for field in NAMESPACE_FIELDS.values())
    return [*dict.fromkeys(filter(None, names))]


def list_group_owner_names(spec: ServiceSpec) -> list[str]:
    """Return the owners with which the service forms a sidecar group. A development node has no groups."""
    names = list_owner_names(spec.task_template)
    return [] if names and runtime_policy(spec.labels).assumes_single_node else names


def without_owners(spec: ServiceSpec) -> ServiceSpec:
    container = spec.task_template.container_spec
    if container is None or not list_owner_names(spec.task_template):
        return spec
    shared = [field for field in NAMESPACE_FIELDS.values() if referenced_service(getattr(container, field))]
    container = replace(container, **dict.fromkeys(shared, ""))
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
