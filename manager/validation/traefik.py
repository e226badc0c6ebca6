"""Handles the Traefik labels that concern several services: shared middlewares and router priorities.

A service stores a copy of each middleware that it uses from another service, so that its routes follow from its spec alone.
manager/loops/traefik_middlewares.py keeps the copies current.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from common.auth import caller
from common.auth.caller import Caller
from common.model import Service, ServiceSpec
from common.traefik.shared_middlewares import MiddlewareLabels, defined_middlewares, import_middlewares
from common.web.service_routes import defined_traefik_middlewares, own_traefik_labels, traefik_routes
from manager.state.scoped_view import view_for_caller
from manager.store.base import StoreView
from manager.validation.shared_middlewares import SharedMiddlewareFinder, stack_of


class PlannedMiddlewares(NamedTuple):
    """Holds the definitions in a stack deploy, by middleware name. They supersede the stored ones of the deployed services."""

    service_names: frozenset[str]
    definitions: dict[str, list[MiddlewareLabels]]


def collect_planned_middlewares(specs: Iterable[ServiceSpec]) -> PlannedMiddlewares:
    names, definitions = set(), defaultdict(list)
    for spec in specs:
        names.add(spec.name)
        for name, labels in defined_traefik_middlewares(spec).items():
            definitions[name].append(labels)
    return PlannedMiddlewares(frozenset(names), dict(definitions))


def with_imported_middlewares(
    view: StoreView,
    spec: ServiceSpec,
    current: Service | None,
    identity: Caller,
    planned: PlannedMiddlewares | None = None,
) -> ServiceSpec:
    """Return `spec` with copies of the middlewares that it uses from other services. Those of its own stack take precedence."""
    if not spec.traefik:
        return replace(spec, traefik_middlewares={}, middleware_sources={})
    superseded, planned_definitions = planned or PlannedMiddlewares(frozenset(), {})
    shared = SharedMiddlewareFinder(view, spec, current, identity)

    def find_definitions(name: str) -> list[MiddlewareLabels]:
        services = (service for service in view.find(Service, "defines_middleware", name) if not service.pending_delete)
        others = [s.spec for s in services if s.spec.name not in superseded and s.spec.name != spec.name]
        own = (defined_traefik_middlewares(other)[name] for other in others if stack_of(other) == stack_of(spec))
        return [*planned_definitions.get(name, ()), *own] or shared.find(name, others)

    copies = import_middlewares(own_traefik_labels(spec), find_definitions)
    return replace(spec, traefik_middlewares=copies, middleware_sources=shared.sources)


def traefik_label_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    if not spec.traefik:
        return
    routes, notes, _ = traefik_routes(spec)
    yield from notes
    if notes and all(route.maintenance for route in routes):
        yield "no routes were created from its Traefik labels"
    yield from _unshared_definition_warnings(view, spec)
    for other in _competing_specs(view_for_caller(view, caller.current_caller()), spec):
        yield from _priority_warnings(spec, other)
        yield from _priority_warnings(other, spec)


def _unshared_definition_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Report a deploy user's changes, such as a new password, that the routes of other stacks do not get."""
    for name, labels in defined_traefik_middlewares(spec).items():
        if spec.middleware_roles.get(name) != caller.DEPLOY:
            continue
        users = (service.spec for service in view.find(Service, "uses_middleware", name))
        followers = (user for user in users if stack_of(spec) in user.middleware_sources.get(name, ()))
        if any(defined_middlewares(user.traefik_middlewares).get(name) != labels for user in followers):
            yield f"other stacks keep the earlier definition of middleware {name} until an admin runs `shoal up`"


def _competing_specs(view: StoreView, spec: ServiceSpec) -> Iterable[ServiceSpec]:
    """Return the other services with a route above one of the spec's, or anywhere on its hosts if it sets a priority."""
    routes = traefik_routes(spec).routes
    if any(label.lower().endswith(".priority") for label in own_traefik_labels(spec)):
        index, keys = "host", {route.host for route in routes}
    else:
        index, keys = "web", {f"{route.host}{route.path[:end]}" for route in routes for end in range(len(route.path))}
    services = (service for key in sorted(keys) for service in view.find(Service, index, key))
    return {s.id: s.spec for s in services if s.spec.traefik and s.spec.name != spec.name}.values()


def _priority_warnings(broad: ServiceSpec, narrow: ServiceSpec) -> Iterator[str]:
    """Report the routes of `narrow` whose requests Traefik would give to `broad`."""
    from common.traefik.precedence import RouteCandidate  # most clusters never need it

    winners, losers = (
        [RouteCandidate(route, priorities[route.host_path]) for route in routes]
        for routes, _, priorities in map(traefik_routes, (broad, narrow))
    )
    for loser in losers:
        if winner := next((each for each in winners if each.outranks(loser)), None):
            yield (
                f"service {narrow.name} receives the requests for {loser.route.host_path}, although the router of "
                f"{winner.route.host_path} in service {broad.name} has a higher priority: between services, the longest path wins"
            )
