"""Keeps the scaling and the routes that a deploy's files say nothing about.

This is a three-way merge of what the last deploy declared, what runs now, and what the new files declare:

1. A count above one stays if neither declaration has a count or autoscaling. `up --scale` declares a count.
2. A rollback also keeps a count that was raised above both declarations.
3. A count cannot stay if the new definition allows only one task.
4. A route that the last deploy did not declare stays, unless a deployed service declares its address. It follows the declared
   routes to another port, and the stack's secrets and configs to their new content. A rollback to before its declaration restores it.
5. A renamed service inherits both. A removed one loses them, and the deploy names them.
6. If no revision has the service, nothing counts as declared, so the merge can only keep too much.

The merge changes the specs, and not the project, so a revision records only what was declared. Previews are left out, because their
group rewrites their routes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from common.auth import caller
from common.auth.caller import DEPLOY
from common.compose.names import EXPOSE_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import compose_service_key
from common.compose.sidecars import list_group_owner_names
from common.errors import InvalidArgument
from common.model import Config, Revision, Secret, Service, ServiceSpec, Stack, WebRoute
from common.web.service_routes import explicit_web_routes
from manager.stacks.deploys.declarations import Declaration, find_last_declarations, list_own_routes, read_declaration
from manager.stacks.deploys.undone_changes import list_undone_changes
from manager.stacks.plans.plan import format_service_note
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.revisions import find_stack
from manager.stacks.services.renames import find_renames, stack_services_by_id
from manager.state.lookup import summarize_names
from manager.state.previews.previews import find_group_of_stack
from manager.state.services.kept_settings import PortMoves, find_port_moves, follow_port, has_static_address
from manager.state.tasks.scale import with_replica_count
from manager.state.tasks.slots import desired_replicas
from manager.state.vault import Vault
from manager.store.base import StoreView
from manager.validation.commit_policy import create_policy
from manager.validation.node_policy import with_node_policy
from manager.validation.normalization import uses_traefik_labels
from manager.validation.service_limits import check_service_size
from manager.validation.web import can_share_address, claimed_addresses


class MergedServices(NamedTuple):
    """Holds the specs to deploy, by compose key. `released` has those of the other services that give up a route, by ID."""

    specs: dict[str, ServiceSpec]
    released: dict[str, ServiceSpec]
    notes: list[str]
    adopted_routes: dict[str, list[WebRoute]]


def merge_direct_changes(
    view: StoreView,
    prepared: PreparedDeployment,
    vault: Vault,
    live_specs: Mapping[str, ServiceSpec],
    restored: Revision | None,
) -> MergedServices:
    """Merge the running services into the deployed ones. Those in `live_specs` already have all their direct changes."""
    specs = {**prepared.services, **live_specs}
    merged = MergedServices(specs, {}, [], {})
    keys = [key for key, spec in specs.items() if key not in live_specs and _keeps_direct_changes(view, spec)]
    if not keys or prepared.translated.errors or find_group_of_stack(view, prepared.name):
        return merged

    merge = _Merge(view, prepared._replace(services={**specs}), vault, restored)
    for key in keys:
        if service := merge.predecessors.get(key):
            specs[key] = merge.merge_service(key, service)
    for service in merge.others:
        if (spec := merge.release_routes(service)) != service.spec:
            merged.released[service.id] = spec
    for service in merge.removed:
        merge.note_lost_changes(service)
    return merged._replace(notes=merge.notes, adopted_routes=merge.adopted_routes)


def record_adopted_routes(stack: Stack, adopted_routes: dict[str, list[WebRoute]]) -> Stack:
    *earlier, current = stack.revisions
    current = replace(current, adopted_routes=current.adopted_routes | adopted_routes)
    return replace(stack, revisions=[*earlier, current])


def _keeps_direct_changes(view: StoreView, spec: ServiceSpec) -> bool:
    return runtime_policy(with_node_policy(view, spec).labels).keeps_direct_changes


class _Merge:
    """`predecessors` has the running service for each deployed key. `others` are those that stay, but are not deployed.

    `removed` are those that have no successor.
    """

    def __init__(self, view: StoreView, prepared: PreparedDeployment, vault: Vault, restored: Revision | None) -> None:
        self._view = view
        self._prepared = prepared
        self._restored = restored
        self.notes: list[str] = []
        self.adopted_routes: dict[str, list[WebRoute]] = {}

        running = stack_services_by_id(view, prepared.name)
        keys = {spec.name.lower(): key for key, spec in prepared.services.items()}
        self.predecessors: dict[str, Service] = {}
        self.others: list[Service] = []
        for service in running.values():
            if key := keys.get(service.spec.name.lower()):
                self.predecessors[key] = service
            elif prepared.deployment.only or service.spec.name in prepared.spared:
                self.others.append(service)
        self.predecessors |= self._find_renamed(running)

        remaining = {service.id for service in (*self.predecessors.values(), *self.others)}
        self.removed = [service for service in running.values() if service.id not in remaining]

        routed = (service for service in self.others if self._may_lose_route(service))
        compared = [*self.predecessors.values(), *routed, *self.removed]
        self._declarations = find_last_declarations(view, prepared.name, compared, vault)

    def _find_renamed(self, running: dict[str, Service]) -> dict[str, Service]:
        after = {service.id: service for service in self.others}
        for key, spec in self._prepared.services.items():
            id = self.predecessors[key].id if key in self.predecessors else key
            after[id] = Service(id=id, spec=spec)
        return {created.id: removed for removed, created in find_renames(running, after)}

    def _may_lose_route(self, service: Service) -> bool:
        return not self._claims.keys().isdisjoint(claimed_addresses(service.spec))

    @cached_property
    def _claims(self) -> dict[str, dict[str, str]]:
        """Map each declared address to the services that declare it, and those to their sharing key."""
        claims: dict[str, dict[str, str]] = {}
        for key, spec in self._prepared.services.items():
            spec = replace(spec, traefik=uses_traefik_labels(self._view, spec))
            with suppress(InvalidArgument):  # admission reports it
                check_service_size(spec, ServiceSpec())
                for address, sharing_key in claimed_addresses(spec).items():
                    claims.setdefault(address, {})[key] = sharing_key
        return claims

    @cached_property
    def _owners(self) -> set[str]:
        specs = (*self._prepared.services.values(), *(service.spec for service in self.others))
        return {name for spec in specs for name in list_group_owner_names(spec)}

    def _note(self, key: str, text: str) -> None:
        self.notes.append(format_service_note(key, text))

    def merge_service(self, key: str, service: Service) -> ServiceSpec:
        live = service.spec
        last = self._declarations.get(service.id)
        new = read_declaration(self._prepared, key)

        spec = self._merge_count(key, last or Declaration(ServiceSpec()), live, new)
        spec = self._merge_routes(key, last.spec if last else ServiceSpec(), live, spec)
        if last and not last.is_rolled_back and (undone := list_undone_changes(self._view, last, live, new.spec)):
            self._note(key, f"undoing direct changes to {', '.join(undone)}")
        return spec

    def note_lost_changes(self, service: Service) -> None:
        """Name what a removed service would have kept. It may have been renamed, without anything that shows its successor."""
        live = service.spec
        last = self._declarations.get(service.id)
        if last is None:
            return

        key = compose_service_key(live.name, live.labels)
        count = desired_replicas(live.mode) or 0
        if live.mode.replicated and count > 1 and not (last.has_count or last.spec.autoscale):
            self._note(key, f"removing its {count} replicas, which were set directly")
        if routes := self._select_unclaimed(key, _list_direct_routes(last.spec, live)):
            names = summarize_names([route.host_path for route in routes])
            advice = "to give one to another service, use `shoal service update --web-add`"
            self._note(key, f"removing routes that were added directly: {names}; {advice}")

    def _merge_count(self, key: str, last: Declaration, live: ServiceSpec, new: Declaration) -> ServiceSpec:
        spec = new.spec
        if not (live.mode.replicated and spec.mode.replicated) or last.spec.autoscale or spec.autoscale:
            return spec
        count = desired_replicas(live.mode) or 0
        if count == new.replicas:
            return spec

        is_undeclared = not last.has_count and not new.has_count
        is_raised = count > max(last.replicas, new.replicas)
        if not (is_raised and (is_undeclared or self._restored)):
            if reason := _explain_count_change(last, count, new):
                self._note(key, f"scaling from {count} to {new.replicas}, because {reason}")
            return spec
        if has_static_address(spec) or spec.name in self._owners:
            self._note(key, f"scaling from {count} to {new.replicas}, because its new definition allows only one task")
            return spec

        self._note(key, f"keeping {count} replicas, which were set directly")
        return with_replica_count(spec, count)

    def _merge_routes(self, key: str, last: ServiceSpec, live: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
        direct = _list_direct_routes(last, live)
        if adopted := [route for route in direct if key in self._claims.get(route.host_path, ())]:
            self.adopted_routes[key] = [_map_files(route, self._find_file_name) for route in adopted]
        declared = {route.host_path: route for route in list_own_routes(live) if route not in direct}
        direct += self._restore_adopted_routes(key, declared)

        kept = self._select_unclaimed(key, direct)
        if not kept:
            return spec
        names = [route.host_path for route in kept]
        self._note(key, f"keeping routes that were added directly: {summarize_names(names)}")

        moves = find_port_moves(last, spec)
        routes = [*spec.web, *self._adapt_routes(key, kept, live, spec, moves)]
        order = {route.host_path: index for index, route in enumerate(live.web)}
        if order.keys() == {route.host_path for route in routes}:  # another order would count as an update
            routes.sort(key=lambda route: order[route.host_path])
        return replace(spec, web=routes)

    def _restore_adopted_routes(self, key: str, declared: Mapping[str, WebRoute]) -> Iterator[WebRoute]:
        """Yield the direct routes that this rollback's undone revisions replaced, with the settings that they had before."""
        stack = find_stack(self._view, self._prepared.name)
        if self._restored is None or stack is None:
            return
        undone = (revision for revision in stack.revisions if revision.number > self._restored.number)
        routes = {route.host_path: route for revision in undone for route in revision.adopted_routes.get(key, ())}

        for address, route in routes.items():
            if address not in declared or key in self._claims.get(address, ()):
                continue
            if route == _map_files(declared[address], self._find_file_name):
                yield declared[address]
            elif self._has_files(route) and self._can_change(route):
                yield route
            else:
                self._note(key, f"removing the route {address}, because its earlier settings cannot be restored")

    def _has_files(self, route: WebRoute) -> bool:
        translated = self._prepared.translated
        secrets = {route.certificate, route.client_ca, route.basic_auth_secret} - {""}
        secrets -= {request["Name"] for request in translated.secrets.values()}
        configs = {*route.errors.values()} - {request["Name"] for request in translated.configs.values()}
        has_secrets = all(self._view.find(Secret, "name", name.lower()) for name in secrets)
        return has_secrets and all(self._view.find(Config, "name", name.lower()) for name in configs)

    def _adapt_routes(
        self, key: str, routes: list[WebRoute], live: ServiceSpec, spec: ServiceSpec, moves: PortMoves
    ) -> Iterator[WebRoute]:
        """Yield the routes for the new `spec`, and name those whose port it no longer has."""
        ports = {route.host_path: route.port for route in explicit_web_routes(live)}
        stranded: dict[int, list[str]] = {}
        for route in routes:
            adapted = self._with_file_names(route)
            if route.port or EXPOSE_LABEL not in spec.labels:  # otherwise, the label provides the port
                adapted = follow_port(replace(adapted, port=ports.get(route.host_path, route.port)), moves)
            if adapted != route and not self._can_change(route):
                adapted = route
            if adapted.port and adapted.port in moves and not route.redirect:
                stranded.setdefault(adapted.port, []).append(route.host_path)
            yield adapted

        for port, names in stranded.items():
            advice = f"to change it, run `shoal service update --web-add {names[0]}:PORT {spec.name}`"
            self._note(key, f"the files no longer use port {port}, the target of {summarize_names(names)}: {advice}")

    def _can_change(self, route: WebRoute) -> bool:
        """A deploy user can keep an admin's route, but only exactly as it is."""
        identity = caller.current_caller()
        return identity.role != DEPLOY or not any(create_policy(self._view, identity).struct_violations(route))

    def _with_file_names(self, route: WebRoute) -> WebRoute:
        """Refer to the project's secrets and configs by name, so that admission resolves them to their new content."""
        translated = self._prepared.translated

        def to_name(id: str) -> str:
            file = self._view.get(Secret, id) or self._view.get(Config, id)
            requests = translated.secrets if isinstance(file, Secret) else translated.configs
            if file and any(request["Name"] == file.spec.name for request in requests.values()):
                return file.spec.name
            return id

        return _map_files(route, to_name)

    def _find_file_name(self, id: str) -> str:
        file = self._view.get(Secret, id) or self._view.get(Config, id)
        return file.spec.name if file else id

    def release_routes(self, service: Service) -> ServiceSpec:
        """Return the spec of a service that is not deployed, without the direct routes that a deployed one declares."""
        live = service.spec
        last = self._declarations.get(service.id)
        if last is None:
            return live  # its own files may declare the route, so the conflict is reported

        direct = {route.host_path: route for route in _list_direct_routes(last.spec, live) if route in live.web}
        kept = self._select_unclaimed(compose_service_key(live.name, live.labels), [*direct.values()])
        routes = {route.host_path: route for route in live.web if route.host_path not in direct}
        routes |= {route.host_path: route for route in kept}
        return replace(live, web=[routes[route.host_path] for route in live.web if route.host_path in routes])

    def _select_unclaimed(self, key: str, routes: list[WebRoute]) -> list[WebRoute]:
        """Return the routes of service `key` without the addresses that the files take over, and name those."""
        kept = []
        taken = []
        for route in routes:
            claims = claimed_addresses(ServiceSpec(web=[route]))
            lost = [address for address in claims if self._is_taken(address, claims[address])]
            if route.host_path in lost or key in self._claims.get(route.host_path, ()):
                taken.append(route.host_path)
            else:
                taken += lost
                kept.append(replace(route, redirect_from=[name for name in route.redirect_from if name not in lost]))
        if taken:
            self._note(key, f"the files now declare routes that were added directly: {summarize_names(taken)}")
        return kept

    def _is_taken(self, address: str, sharing_key: str) -> bool:
        return not all(can_share_address(sharing_key, other) for other in self._claims.get(address, {}).values())


def _map_files(route: WebRoute, convert: Callable[[str], str]) -> WebRoute:
    return replace(
        route,
        certificate=convert(route.certificate),
        client_ca=convert(route.client_ca),
        basic_auth_secret=convert(route.basic_auth_secret),
        errors={status: convert(id) for status, id in route.errors.items()},
    )


def _list_direct_routes(last: ServiceSpec, live: ServiceSpec) -> list[WebRoute]:
    declared = {route.host_path for route in list_own_routes(last)}
    return [route for route in list_own_routes(live) if route.host_path not in declared]


def _explain_count_change(last: Declaration, count: int, new: Declaration) -> str:
    """Return why the running `count` does not stay, or "" if the user has just changed the declared one."""
    if new.has_count:
        return "the deploy sets the count" if count != last.replicas else ""
    if last.has_count:
        return "the last deploy set the count, and this one does not"
    return "a deploy starts every service"
