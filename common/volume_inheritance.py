"""Decides which anonymous volumes a service's tasks can inherit. Managers and workers apply the same rule."""

from __future__ import annotations

from collections.abc import Mapping

from common.compose.names import VOLUMES_RENEWED_LABEL
from common.model import Service, Task


def renewed_version(labels: Mapping[str, str] | None) -> int:
    """Return the service version before which `up -V` has replaced all volumes, or 0."""
    renewed = (labels or {}).get(VOLUMES_RENEWED_LABEL, "")
    return int(renewed) if renewed.isdecimal() else 0


def inheritable_versions(heir: Service | Task) -> dict[str, int]:
    """Return, by service ID, the first version whose volumes are inherited. The heir's own service comes last."""
    if isinstance(heir, Service):
        service_id = heir.id
        renewed = renewed_version(heir.spec.labels)
    else:
        service_id = heir.service_id
        renewed = renewed_version(heir.service_annotations)

    if renewed:
        return {service_id: renewed}
    return dict([*heir.former_services, (service_id, 0)])


def can_inherit(heir: Service | Task, service_id: str, spec_version: int) -> bool:
    """Return whether the heir can inherit a volume that this version of a service created."""
    first_version = inheritable_versions(heir).get(service_id)
    return first_version is not None and spec_version >= first_version
