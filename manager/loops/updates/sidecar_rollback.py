"""Finds what must change with a service that is rolled back, if a deploy has changed its sidecar group. rollback.py applies it."""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.service_names import compose_service_key
from common.compose.sidecars import list_group_owner_names
from common.model import ContainerSpec, PortConfig, Service, ServiceSpec, Stack
from common.specs.ports import claimed_ports
from common.specs.single_node import NAMESPACE_FIELDS, referenced_service
from common.web.service_routes import explicit_web_routes
from manager.state.progress_lookup import progress_in_revision
from manager.state.tasks.sidecars import find_owner, is_one_off_command, list_linked_services
from manager.state.tasks.specs import is_same_task_template
from manager.store.base import StoreView
from manager.store.indices import port_key


def list_old_and_new_members(view: StoreView, stack: Stack, service: Service, updated: set[str]) -> list[Service]:
    """Return the rest of the service's group, and of its group before the services with the IDs in `updated` were updated."""
    owners: dict[str, set[str]] = {}
    for each in view.find(Service, "stack", stack.spec.name):
        if each.pending_delete or is_one_off_command(each):
            continue
        owners[each.spec.name] = {*list_group_owner_names(each.spec)}
        if each.id in updated and each.previous_spec:
            owners[each.spec.name].update(list_group_owner_names(each.previous_spec))

    return [each for each in list_linked_services(view, service, owners) if each.spec.name in owners]


def was_reconfigured_in_place(stack: Stack, service: Service) -> bool:
    """Return whether the current revision has changed the service without replacing its tasks, as scaling does."""
    progress = progress_in_revision(stack.current_revision, service)
    previous = service.previous_spec
    if progress is None or previous is None or len(stack.revisions) < 2:
        return False
    key = compose_service_key(service.spec.name, service.spec.labels)
    before, after = (revision.project.get("services", {}).get(key) for revision in stack.revisions[-2:])
    return before != after and is_same_task_template(previous.task_template, service.spec.task_template)


def with_replaced_owners(view: StoreView, target: ServiceSpec, current: ServiceSpec) -> ServiceSpec:
    """Return `target` with the owner from `current` in place of each one that no longer exists."""
    container = target.task_template.container_spec
    if container is None or not list_group_owner_names(target):
        return target

    depends_on = target.depends_on
    for field in NAMESPACE_FIELDS.values():
        owner = referenced_service(getattr(container, field))
        mode = getattr(current.task_template.container_spec or ContainerSpec(), field)
        successor = referenced_service(mode)
        if not owner or not successor or find_owner(view, owner):
            continue
        container = replace(container, **{field: mode})
        old_key = compose_service_key(owner, target.labels)
        new_key = compose_service_key(successor, target.labels)
        depends_on = [replace(each, service=new_key) if each.service == old_key else each for each in depends_on]
    return replace(target, task_template=replace(target.task_template, container_spec=container), depends_on=depends_on)


def without_claims_of(target: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` without the ports and routes that `target` needs back. Weighted routes can be shared."""
    addresses = {route.host_path for route in explicit_web_routes(target) if not route.weight}
    spec = replace(spec, web=[route for route in spec.web if route.host_path not in addresses])
    if spec.endpoint_spec is None:
        return spec

    needed = {port_key(port) for port in claimed_ports(_list_ports(target))}
    ports = [port for port in _list_ports(spec) if port_key(port) not in needed]
    return replace(spec, endpoint_spec=replace(spec.endpoint_spec, ports=ports))


def _list_ports(spec: ServiceSpec) -> list[PortConfig]:
    return spec.endpoint_spec.ports if spec.endpoint_spec else []
