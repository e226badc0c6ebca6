"""Reads what a deploy declared for a service, as opposed to the spec that the service has now."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.dependency_graph import parse_depends_on
from common.compose.service_names import compose_service_key
from common.errors import ShoalError
from common.model import Service, ServiceSpec, Stack, WebRoute
from common.model.stack import REACHED_STATES, ROLLED_BACK
from common.web.service_routes import normalize_routes, routes_from_labels
from manager.stacks.deploys.partial_deploy import find_running_deployments
from manager.stacks.plans.translate import PreparedDeployment, prepare_deployment
from manager.stacks.revisions import deployment_from_revision, find_stack
from manager.state.progress_lookup import find_running_revision, progress_in_revision
from manager.state.tasks.slots import desired_replicas
from manager.state.vault import Vault
from manager.store.base import StoreView


class Declaration(NamedTuple):
    """Holds a translated service, which has one replica unless it `has_count`.

    It `is_rolled_back` if no revision declares the version that runs instead, as after a failed rename.
    `undefined_dependencies` are the services in its `depends_on` that its revision lacks, as after a failed deploy has removed them.
    """

    spec: ServiceSpec
    has_count: bool = False
    is_rolled_back: bool = False
    undefined_dependencies: frozenset[str] = frozenset()

    @property
    def replicas(self) -> int:
        return (desired_replicas(self.spec.mode) or 0) if self.has_count else 1


def read_declaration(prepared: PreparedDeployment, key: str) -> Declaration:
    services = prepared.deployment.project["services"]
    service = services[key]
    counts = (service.get("scale"), (service.get("deploy") or {}).get("replicas"))
    has_count = any(count is not None for count in counts)
    undefined = frozenset(parse_depends_on(service.get("depends_on"), "").keys() - services.keys())
    return Declaration(prepared.services[key], has_count=has_count, undefined_dependencies=undefined)


def find_last_declarations(
    view: StoreView, stack_name: str, services: Iterable[Service], vault: Vault
) -> dict[str, Declaration]:
    """Return the declaration in effect for each service that has one, by ID. After a rollback, it is an earlier revision's."""
    stack = find_stack(view, stack_name)
    if stack is None or not stack.revisions:
        return {}

    declared = {}
    rolled_back = set()
    for service in services:
        key = compose_service_key(service.spec.name, service.spec.labels)
        revision = find_running_revision(stack, service)
        if key in revision.project.get("services", {}):
            declared[key] = service
        progress = progress_in_revision(revision, service)
        if progress and progress.state == ROLLED_BACK:
            rolled_back.add(key)

    declarations: dict[str, Declaration] = {}
    with suppress(ShoalError):  # a revision that this release cannot read must not block the deploy that replaces it
        for deployment in find_running_deployments(view, stack, declared, vault):
            if deployment.only:
                prepared = prepare_deployment(stack_name, deployment)
                for key in prepared.services.keys() & {*deployment.only}:
                    last = read_declaration(prepared, key)
                    add_routes = _with_routes_of_former_name if key in rolled_back else _with_restored_routes
                    spec = add_routes(stack, declared[key], last.spec, vault)
                    declarations[declared[key].id] = last._replace(spec=spec, is_rolled_back=key in rolled_back)
    return declarations


def _with_routes_of_former_name(stack: Stack, service: Service, spec: ServiceSpec, vault: Vault) -> ServiceSpec:
    """Return the declared `spec` with the routes that were declared for the version to which a failed rename has returned.

    That is the last working version of the service that the rename has removed.
    """
    remaining = find_running_revision(stack, service).project["services"]
    for revision in reversed(stack.revisions):
        for key, progress in revision.progress.items():
            has_worked = progress.state in REACHED_STATES or progress.was_ready
            if has_worked and key not in remaining:
                prepared = prepare_deployment(stack.spec.name, deployment_from_revision(stack, revision, vault, ""))
                declared = {route.host_path for route in list_own_routes(spec)}
                former = list_own_routes(prepared.services.get(key, ServiceSpec()))
                return replace(spec, web=[*spec.web, *(route for route in former if route.host_path not in declared)])
    return spec


def _with_restored_routes(stack: Stack, service: Service, spec: ServiceSpec, vault: Vault) -> ServiceSpec:
    """Return the declared `spec` with the routes of the definition before it that a `service rollback` has just brought back.

    A deploy that replaces no task keeps the service's version, so its rollback does not change the running revision.
    """
    status = service.update_status
    if status is None or not status.state.startswith("rollback") or service.previous_spec is None:
        return spec
    restored = {route.host_path for route in list_own_routes(service.spec)}
    restored -= {route.host_path for each in (service.previous_spec, spec) for route in list_own_routes(each)}
    if not restored:
        return spec

    key = compose_service_key(service.spec.name, service.spec.labels)
    running = find_running_revision(stack, service)
    for revision in reversed(stack.revisions):
        definition = revision.project.get("services", {}).get(key)
        if revision.number < running.number and definition != running.project["services"][key]:
            prepared = prepare_deployment(stack.spec.name, deployment_from_revision(stack, revision, vault, ""))
            earlier = list_own_routes(prepared.services.get(key, ServiceSpec()))
            return replace(spec, web=[*spec.web, *(route for route in earlier if route.host_path in restored)])
    return spec


def list_own_routes(spec: ServiceSpec) -> list[WebRoute]:
    """Return the routes in the spec and in its `shoal.web` labels, but not those of Traefik's labels."""
    routes = [*spec.web]
    with suppress(ValueError):  # admission reports invalid labels
        routes += routes_from_labels(spec)
    return [*normalize_routes(routes)]
