"""Reads what a deploy declared for a service, as opposed to the spec that the service has now."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from common.compose.service_names import compose_service_key
from common.errors import ShoalError
from common.model import Service, ServiceSpec, WebRoute
from common.web.service_routes import normalize_routes, routes_from_labels
from manager.stacks.deploys.partial_deploy import find_running_deployments
from manager.stacks.plans.translate import PreparedDeployment, prepare_deployment
from manager.stacks.revisions import find_stack
from manager.state.progress_lookup import find_running_revision
from manager.state.tasks.slots import desired_replicas
from manager.state.vault import Vault
from manager.store.base import StoreView


class Declaration(NamedTuple):
    """Holds a translated service, which has one replica unless it `has_count`."""

    spec: ServiceSpec
    has_count: bool = False

    @property
    def replicas(self) -> int:
        return (desired_replicas(self.spec.mode) or 0) if self.has_count else 1


def read_declaration(prepared: PreparedDeployment, key: str) -> Declaration:
    service = prepared.deployment.project["services"][key]
    counts = (service.get("scale"), (service.get("deploy") or {}).get("replicas"))
    return Declaration(prepared.services[key], has_count=any(count is not None for count in counts))


def find_last_declarations(
    view: StoreView, stack_name: str, services: Iterable[Service], vault: Vault
) -> dict[str, Declaration]:
    """Return the declaration in effect for each service that has one, by ID. After a rollback, it is an earlier revision's."""
    stack = find_stack(view, stack_name)
    if stack is None or not stack.revisions:
        return {}

    ids = {}
    for service in services:
        key = compose_service_key(service.spec.name, service.spec.labels)
        if key in find_running_revision(stack, service).project.get("services", {}):
            ids[key] = service.id

    declarations: dict[str, Declaration] = {}
    with suppress(ShoalError):  # a revision that this release cannot read must not block the deploy that replaces it
        for deployment in find_running_deployments(view, stack, ids, vault):
            if deployment.only:
                prepared = prepare_deployment(stack_name, deployment)
                keys = prepared.services.keys() & {*deployment.only}
                declarations |= {ids[key]: read_declaration(prepared, key) for key in keys}
    return declarations


def list_own_routes(spec: ServiceSpec) -> list[WebRoute]:
    """Return the routes in the spec and in its `shoal.web` labels, but not those of Traefik's labels."""
    routes = [*spec.web]
    with suppress(ValueError):  # admission reports invalid labels
        routes += routes_from_labels(spec)
    return [*normalize_routes(routes)]
