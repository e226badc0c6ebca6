"""Builds a service's endpoint on one network: its VIP, DNS names, published ports and backends. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.unhealthy import keeps_running_unhealthy
from common.model import Network, Node, PortConfig, Preview, PreviewGroup, Service, Task, TaskState, WebRoute
from common.model.list_index import BY_NETWORK_ID, BY_TARGET, find_entries
from common.model.service import NetworkAttachmentConfig
from common.model.task import UNIX_SOCKET_PORT
from common.model.web import HTTP_PORT, HTTPS_PORT
from common.one_off import ONE_OFF_LABEL
from common.protocol.wire import Backend, ServiceEndpoint
from common.web.service_routes import all_web_routes, explicit_web_routes, is_localhost_name
from manager.state.lookup import stack_name_of
from manager.state.previews.preview_routes import protect_preview_routes
from manager.state.previews.previews import find_group_of_stack
from manager.state.services.holds import awaits_sole_dependency, find_held_ports, find_sole_dependents
from manager.state.services.network_names import (
    are_generated_names_published,
    find_yielding_services,
    is_hostname_published,
    list_private_aliases,
)
from manager.state.services.port_claims import port_claim
from manager.state.services.replacement import is_replacing_task
from manager.state.tasks.scale import wakes_on_request
from manager.state.tasks.slots import desired_replicas, has_job_mode, is_handing_over, is_on_lost_node
from manager.state.tasks.specs import route_ports, target_port_overrides, task_template_at_version
from manager.state.tasks.task_counts import permanently_finished_tasks
from manager.state.web.maintenance import apply_maintenance
from manager.store.base import StoreView
from manager.store.indices import generated_name_prefix, networks_of_service, qualify_service_name, slot_key

_ACTIVE_STATES = (TaskState.RUNNING, TaskState.COMPLETE)  # desired states; the latter is that of a job's task


class _Aliases(NamedTuple):
    published: list[str]
    private: tuple[str, ...]


def endpoint_id(service_id: str, network_id: str) -> str:
    """Return the value of `ServiceEndpoint.id` for a service and a network."""
    return f"{service_id}/{network_id}"


def task_endpoint_ids(task: Task) -> Iterable[str]:
    """Return the IDs of the endpoints for which the task is or will be a backend."""
    return (endpoint_id(task.service_id, attachment.network_id) for attachment in task.networks_attachments)


def build_service_endpoint(view: StoreView, id: str) -> ServiceEndpoint | None:
    """Build the endpoint with this ID. Return None if the service is not on the network, or exposes nothing on ingress."""
    service_id, _, network_id = id.partition("/")
    service, network = view.get(Service, service_id), view.get(Network, network_id)
    if service is None or network is None or not (_vip(service, network_id) or _attachments(service, network_id)):
        return None
    ports = _ingress_ports(service) if network.spec.ingress else []
    web = _proxy_routes(view, service) if network.spec.ingress else []
    if network.spec.ingress and (service.unpublished or not (ports or web)):
        return None
    aliases = _list_aliases(view, service, network_id)
    backends = list(_backends(view, service, network_id, aliases, is_ingress=network.spec.ingress))
    holds_routes = bool(web) and _are_routes_held(view, service, backends)
    held_vip_ports = () if network.spec.ingress else _find_held_vip_ports(view, service)
    return ServiceEndpoint(
        service_id=service.id,
        service_name=service.spec.name,
        network_id=network_id,
        vip=_vip(service, network_id),
        aliases=aliases.published,
        ports=ports,
        exposed=[] if network.spec.ingress else list(service.endpoint.ports),
        web=[apply_maintenance(service, route) for route in web],
        scales_from_zero=bool(web) and wakes_on_request(service.spec) and not service.stopped,
        awaits_replacement=holds_routes or bool(held_vip_ports),
        held_vip_ports=held_vip_ports,
        holds_ports=bool(ports) and awaits_sole_dependency(view, service),
        port_claim=_ingress_port_claim(service, ports),
        backends=backends,
        requires=_required_service_names(service),
        is_dormant=_is_dormant(view, service, backends),
        stack="" if network.spec.ingress else service.spec.labels.get(STACK_LABEL, ""),
        stack_aliases=aliases.private,
    )


def _ingress_port_claim(service: Service, ports: list[PortConfig]) -> str:
    return port_claim(service) if ports else ""


def _proxy_routes(view: StoreView, service: Service) -> list[WebRoute]:
    routes = all_web_routes(service.spec)
    if group := find_group_of_stack(view, stack_name_of(service)):
        return protect_preview_routes(group.spec, routes)
    return [*routes]


def endpoints_affected_by_preview_group(view: StoreView, group: PreviewGroup) -> Iterable[str]:
    for preview in view.find(Preview, "group", group.spec.name):
        for service in view.find(Service, "stack", preview.spec.name):
            yield from (endpoint_id(service.id, network_id) for network_id in networks_of_service(service))


def _required_service_names(service: Service) -> tuple[str, ...]:
    required = (each for each in service.spec.depends_on if each.required and each.condition != "completed")
    return tuple(qualify_service_name(service.spec, each.service).lower() for each in required)


def _is_dormant(view: StoreView, service: Service, backends: list[Backend]) -> bool:
    if has_job_mode(service) or service.stopped or desired_replicas(service.spec.mode) == 0:
        return True
    return not backends and any(permanently_finished_tasks(view, service, "complete"))


def _are_routes_held(view: StoreView, service: Service, backends: list[Backend]) -> bool:
    if any(backend.ready for backend in backends):
        return awaits_sole_dependency(view, service)
    return is_replacing_task(view, service)


def _find_held_vip_ports(view: StoreView, service: Service) -> tuple[int, ...]:
    return tuple(port for port in find_held_ports(view, service) if port != UNIX_SOCKET_PORT)


def endpoints_affected_by_hold(view: StoreView, service: Service) -> Iterable[str]:
    """Yield the IDs of the endpoints that hold requests while the service is replaced."""
    if not service.listening_ports:
        return
    for affected in (service, *find_sole_dependents(view, service)):
        yield from (endpoint_id(affected.id, network_id) for network_id in networks_of_service(affected))


def endpoints_affected_by_names(view: StoreView, versions: Sequence[Service]) -> Iterable[str]:
    """Yield the IDs of other services' endpoints whose names a service takes or releases. `versions` surround its change."""
    if len(versions) > 1 and versions[0].spec is versions[1].spec:
        return
    for version in versions:
        for affected in find_yielding_services(view, version.spec):
            yield from (endpoint_id(affected.id, network_id) for network_id in networks_of_service(affected))


def _ingress_ports(service: Service) -> list[PortConfig]:
    """Return the allocated ingress ports, except for the proxy's ports if the spec no longer publishes them.

    The allocator releases those in a later commit. A node that received a new route before that would report a port conflict.
    """
    requested = service.spec.endpoint_spec.ports if service.spec.endpoint_spec else []
    released = {HTTP_PORT, HTTPS_PORT} - {port.published_port for port in requested} if service.spec.web else set()
    ports = (port for port in service.endpoint.ports if port.publish_mode == "ingress")
    return [port for port in ports if port.published_port not in released]


def without_automatic_route(view: StoreView, endpoint: ServiceEndpoint) -> ServiceEndpoint:
    """Return the endpoint for a node that must not take ports 80 and 443 for a route that no user asked for."""
    service = view.get(Service, endpoint.service_id)
    declared = explicit_web_routes(service.spec) if service else ()
    explicit = {address for route in declared for address in (route.host_path, *route.redirect_from)}
    routes = [route for route in endpoint.web if route.host_path in explicit or not is_localhost_name(route.host)]
    return replace(endpoint, web=routes)


def build_task_backend(task: Task | None, network_id: str) -> Backend | None:
    """Return the task as a backend on the network, or None unless it is assigned and has not exited."""
    if task is None or not TaskState.ASSIGNED.order <= task.status.state.order <= TaskState.RUNNING.order:
        return None
    attachment = next(iter(find_entries(task.networks_attachments, BY_NETWORK_ID, network_id)), None)
    if attachment is None or not attachment.addresses:
        return None
    return Backend(
        task_id=task.id,
        slot=task.slot,
        node_id=task.node_id,
        container_name=task.name,
        address=_strip_prefix_length(attachment.addresses[0]),
        address6=_strip_prefix_length(attachment.addresses[1]) if len(attachment.addresses) > 1 else "",
        ready=_is_ready(task),
        started=_is_started(task),
        web_port=task.status.web_port,
        closes_streams_at=task.request_deadlines.streams if task.request_deadlines else None,
    )


def endpoints_affected_by_task(before: Task | None, after: Task | None) -> Iterable[str]:
    task = after or before
    attachments = [a for t in (before, after) if t is not None for a in t.networks_attachments]
    for network_id in dict.fromkeys(a.network_id for a in attachments):
        if task is not None and (
            build_task_backend(before, network_id) != build_task_backend(after, network_id)
            or _has_error(before) != _has_error(after)
            or _dns_name(before) != _dns_name(after)
            or is_handing_over(before) != is_handing_over(after)
        ):
            yield endpoint_id(task.service_id, network_id)


def endpoints_affected_by_node(view: StoreView, before: Node | None, after: Node | None) -> Iterable[str]:
    """Return the IDs of the endpoints affected by a node going down or returning. Tasks on a down node receive no traffic."""
    if before is None or after is None or (before.status.state == "down") == (after.status.state == "down"):
        return ()
    return dict.fromkeys(key for task in view.find(Task, "node", after.id) for key in task_endpoint_ids(task))


def _backends(
    view: StoreView, service: Service, network_id: str, service_aliases: _Aliases, *, is_ingress: bool
) -> Iterable[Backend]:
    """Yield the service's backends."""
    tasks = view.find(Task, "service", service.id)
    serving = tasks if _receives_traffic(service, is_ingress=is_ingress) else ()
    started = {task.id: task for task in serving if _is_started(task) and not is_on_lost_node(view, task)}
    started = _without_replaced_tasks(started)
    ready = _select_ready_ids(view, service, started, is_ingress=is_ingress)
    preferred = _find_preferred_task([started[id] for id in ready]) if is_ingress else None
    overrides = {version: target_port_overrides(service, version) for version in service.past_ports if is_ingress}
    private = (_within_stack(service, name) for name in service_aliases.private)
    service_names = {name.lower() for name in (service.spec.name, *service_aliases.published, *private)}
    name_prefix = _scope_generated_prefix(view, service, network_id)
    for task in tasks:
        if (backend := build_task_backend(task, network_id)) is not None:
            aliases = [f"{name_prefix}-{task.slot}"] if name_prefix and task.slot else []
            hostname = "" if is_ingress else task.status.dns_name
            if _can_resolve_hostname(view, service, hostname):
                scoped = _scope_task_hostname(view, service, task, network_id)
                if service_names.isdisjoint((hostname.lower(), scoped.lower())):
                    aliases.append(scoped)
            ports = overrides.get(task.spec_version.index)
            yield replace(
                backend,
                ready=task.id in ready,
                started=task.id in started,
                aliases=aliases,
                target_ports=ports,
                preferred=task is preferred,
            )


def _receives_traffic(service: Service, *, is_ingress: bool) -> bool:
    """Return whether the service's tasks can be backends. Among jobs, only a one-off command is, for the ports that it publishes."""
    return not has_job_mode(service) or (is_ingress and ONE_OFF_LABEL in service.spec.labels)


def _without_replaced_tasks(started: dict[str, Task]) -> dict[str, Task]:
    """Leave out the tasks on nodes from which the manager may be cut off, once their clients have another task to go to."""
    others = {id: task for id, task in started.items() if not is_handing_over(task)}
    return others if any(map(_is_ready, others.values())) else started


def _select_ready_ids(view: StoreView, service: Service, started: dict[str, Task], *, is_ingress: bool) -> set[str]:
    """Return the IDs of the started tasks that receive traffic.

    If none is healthy and the service keeps unhealthy tasks running, all started tasks count as ready. A task that is still
    starting is exempt while the proxy can hold requests for it.
    """
    ready = {id for id, task in started.items() if _is_ready(task)}
    if not ready and keeps_running_unhealthy(service.spec.labels, service.spec.task_template):
        is_held = is_ingress and _holds_requests(view, service)
        ready = {id for id, task in started.items() if not is_held or _has_error(task)}
    return ready


def _find_preferred_task(ready: list[Task]) -> Task | None:
    """Return the newest task if a single replica is being replaced, so that its traffic switches once."""
    if len(ready) < 2 or any(slot_key(task) != slot_key(ready[0]) for task in ready):
        return None
    return max(ready, key=lambda task: (task.created_at, task.id))


def _holds_requests(view: StoreView, service: Service) -> bool:
    return bool(route_ports(service.spec)) and (wakes_on_request(service.spec) or is_replacing_task(view, service))


def _has_error(task: Task | None) -> bool:
    return task is not None and bool(task.status.err)


def _dns_name(task: Task | None) -> str:
    return task.status.dns_name if task else ""


def _is_ready(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and task.status.healthy and task.desired_state in _ACTIVE_STATES


def _is_started(task: Task) -> bool:
    """Return whether the task's container is running, regardless of its health."""
    status = task.status
    running = status.state is TaskState.RUNNING or (status.state is TaskState.STARTING and not status.healthy)
    return running and task.desired_state in _ACTIVE_STATES


def _scope_generated_prefix(view: StoreView, service: Service, network_id: str) -> str:
    """Return the start of the Docker Compose container names, as aliases of the service's backends, or "" if it has none."""
    prefix = generated_name_prefix(service.spec)
    if not prefix or are_generated_names_published(view, service, network_id):
        return prefix
    return _within_stack(service, prefix)


def _vip(service: Service, network_id: str) -> str:
    vips = find_entries(service.endpoint.virtual_ips, BY_NETWORK_ID, network_id)
    return _strip_prefix_length(vips[0].addr) if vips else ""


def _attachments(service: Service, network_id: str) -> list[NetworkAttachmentConfig]:
    lists = (service.spec.task_template.networks, service.spec.networks)
    return [attachment for networks in lists for attachment in find_entries(networks, BY_TARGET, network_id)]


def _list_aliases(view: StoreView, service: Service, network_id: str) -> _Aliases:
    attachments = _attachments(service, network_id)
    if not attachments:
        return _Aliases([], ())  # the ingress network

    template = service.spec.task_template
    published = [alias for attachment in attachments for alias in attachment.aliases if _is_plain_name(alias)]
    private = [alias for attachment in attachments for alias in list_private_aliases(service.spec, attachment)]
    if template.container_spec and template.container_spec.container_name:
        published.append(template.container_spec.container_name)
    if hostname := _service_hostname(view, service):
        is_published = is_hostname_published(view, service, template, network_id, hostname)
        (published if is_published else private).append(hostname)
    return _Aliases([*dict.fromkeys(published)], tuple(dict.fromkeys(private)))


def _scope_task_hostname(view: StoreView, service: Service, task: Task, network_id: str) -> str:
    """Return the task's hostname as an alias of its backend."""
    hostname = task.status.dns_name
    template = task_template_at_version(service, task.spec_version.index)
    if is_hostname_published(view, service, template, network_id, hostname):
        return hostname
    return _within_stack(service, hostname)


def _within_stack(service: Service, name: str) -> str:
    return f"{stack_name_of(service)}/{name}"


def _is_plain_name(name: str) -> bool:
    """Return False for a name that nodes would mistake for a result of `_within_stack`, and thus for another stack's own name."""
    return "/" not in name


def _service_hostname(view: StoreView, service: Service) -> str:
    """Return a compose service's literal `hostname`, which resolves to the VIP because clients such as nginx keep the address.

    Any other hostname resolves to its task.
    """
    container = service.spec.task_template.container_spec
    if container is None or "{{" in container.hostname or not runtime_policy(service.spec.labels).has_project_names:
        return ""
    if has_job_mode(service) or not _can_resolve_hostname(view, service, container.hostname):
        return ""
    return container.hostname


def _can_resolve_hostname(view: StoreView, service: Service, hostname: str) -> bool:
    """Return False if the hostname would divert a service's clients. A one-off command inherits that of its service."""
    if hostname in ("", "localhost") or not _is_plain_name(hostname) or ONE_OFF_LABEL in service.spec.labels:
        return False
    return not view.find(Service, "name", qualify_service_name(service.spec, hostname))


def _strip_prefix_length(address: str) -> str:
    return address.partition("/")[0]
