"""Rejects requests that would interfere with an operation that the managers have not finished yet."""

from __future__ import annotations

from collections.abc import Sequence

from common.errors import Conflict
from common.model import Service
from manager.store.base import Change, PutObject, StoreView


def check_operations_undisturbed(view: StoreView, changes: Sequence[Change]) -> None:
    """Raise Conflict if the changes start a service that is being removed."""
    for change in changes:
        if isinstance(change, PutObject) and isinstance(change.object, Service) and not change.object.stopped:
            _check_not_being_removed(view.get(Service, change.object.id))


def _check_not_being_removed(service: Service | None) -> None:
    if service and service.pending_delete and service.stopped:
        raise Conflict(
            f"service {service.spec.name} is still being removed: deploy it again once it has stopped",
            ("service", service.id),
        )
