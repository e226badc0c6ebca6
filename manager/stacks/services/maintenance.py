"""Keeps a site in maintenance when a deploy or rollback renames its service, or moves its route to another service.

The former owner of a route stays in maintenance too, because a failed deploy can return the route to it.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from common.compose.errors import ComposeError
from common.compose.service_names import compose_service_key
from common.model import Service
from common.web.service_routes import explicit_web_routes
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.services.renames import find_renames, stack_services_by_id
from manager.store.base import Change, PutObject, StoreView


def carry_over_maintenance(
    view: StoreView, planned: StoreView, stack: str, changes: Sequence[Change]
) -> tuple[list[Change], list[str]]:
    """Return a deploy's changes, and a note for each service that will be in maintenance. Raises DeployRejected."""
    before = stack_services_by_id(view, stack)
    if not any(service.maintenance for service in before.values()):
        return [*changes], []

    after = stack_services_by_id(planned, stack)
    successors = _find_successors(before, after)
    names = sorted(service.spec.name for service in after.values() if service.maintenance or service.id in successors)
    notes = [f"service {name} is in maintenance until you run `shoal service maintenance off {name}`" for name in names]
    return [_with_maintenance(change, successors) for change in changes], notes


def _find_successors(before: dict[str, Service], after: dict[str, Service]) -> set[str]:
    """Return the IDs of the services that replace one in maintenance, or take over one of its addresses."""
    closed = {address for service in before.values() if service.maintenance for address in _addresses(service)}
    serving = {address for service in before.values() for address in _addresses(service)} - closed

    successors = {created.id for removed, created in find_renames(before, after) if removed.maintenance}
    for service in after.values():
        if (_addresses(service) - _addresses(before.get(service.id))) & closed:
            successors.add(service.id)
        if service.maintenance or service.id in successors:
            _check_closes_no_other_site(service, serving)
    return successors


def _check_closes_no_other_site(service: Service, serving: set[str]) -> None:
    if addresses := _addresses(service) & serving:
        key = compose_service_key(service.spec.name, service.spec.labels)
        text = (
            f"{min(addresses)} would be closed, because this service would be in maintenance: "
            "end the maintenance first (see `shoal status`), or turn it on for that site too"
        )
        raise DeployRejected([ComposeError(f"services.{key}", text)])


def _addresses(service: Service | None) -> set[str]:
    return {route.host_path for route in explicit_web_routes(service.spec)} if service else set()


def _with_maintenance(change: Change, ids: set[str]) -> Change:
    if isinstance(change, PutObject) and isinstance(change.object, Service) and change.object.id in ids:
        return PutObject(replace(change.object, maintenance=True))
    return change
