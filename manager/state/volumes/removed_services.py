"""Reads the records of removed services that can return to their anonymous volumes (manager/stacks/services/removed_services.py)."""

from __future__ import annotations

from common.model import Service, Stack, StackVariables
from common.model.stack import RemovedService
from manager.store.base import StoreView


def find_removed_services(view: StoreView, stack: str) -> dict[str, RemovedService]:
    """Return the records by service name. If both exist, that of a deploy is newer than that of `down`."""
    holders: list[StackVariables | Stack] = [
        *view.find(StackVariables, "name", stack),
        *view.find(Stack, "name", stack),
    ]
    return {record.name: record for holder in holders for record in holder.removed_services}


def can_removed_service_inherit(view: StoreView, stack: str, service_id: str, spec_version: int) -> bool:
    """Return whether a service that returns would get a volume that this version of a service created."""
    for name, record in find_removed_services(view, stack).items():
        first_version = dict(record.former_services).get(service_id)
        if first_version is not None and spec_version >= first_version:
            return all(service.pending_delete for service in view.find(Service, "name", name))
    return False
