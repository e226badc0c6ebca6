"""Determines from the workers' reports whether a service is a backend. Admission stores the result in the service's policy.

A backend listens on a TCP port, and an exposed service of its stack has looked up its name, directly or through other backends.
`depends_on` proves nothing: it is often omitted, and it also names queue workers. Two kinds of backends have no VIP that shows
lookups or delays connections: those with a Unix socket in a mount that a proxy shares, and `dnsrr` servers that a proxy depends on.

Applications look up their caches too, and Prometheus looks up a scheduler's metrics port. Well-known names and ports rule those out.

A site may also call its scheduler, which must never run twice. Tasks therefore overlap only with evidence that they serve requests: a
reverse proxy uses them, or they are a known application server. Any other backend stops first, while connections to it wait.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import PurePosixPath

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.model import ContainerSpec, Network, Service, ServiceSpec, Task, TaskState
from common.model.service_policy import BackendRole
from common.model.task import UNIX_SOCKET_PORT, NetworkUse
from common.programs import SERVER_PROGRAMS
from manager.state import software
from manager.state.dependencies import resolve_dependency
from manager.state.lookup import stack_name_of
from manager.state.policy import is_exposed, service_policy
from manager.state.slots import is_job, should_task_run
from manager.store.base import StoreView

_DATA_STORE_PORTS = {
    1433, 1521, 1883, 2181, 2379, 3306, 4222, 5432, 5672, 5984, 6379, 6380, 7687, 7700, 9042, 9092, 9200, 11211, 11300, 26257,
    26379, 27017, 61616,
}  # fmt: skip


def find_backend_role(view: StoreView, service: Service, spec: ServiceSpec) -> BackendRole | None:
    """Return the role in which `service` is updated to `spec`, or None if it is not known to be a backend."""
    if not runtime_policy(spec.labels).guards_updates or is_job(service) or software.is_infrastructure(spec):
        return None

    # The tasks of an unproven version may be broken.
    role = service_policy(service).backend if service.fallback else _observe_role(view, service, spec)
    if role and (_is_dnsrr(spec) or software.does_background_work(spec, _find_programs(view, service))):
        return replace(role, can_overlap=False)
    return role


def _observe_role(view: StoreView, service: Service, spec: ServiceSpec) -> BackendRole | None:
    if not _is_listening(view, service):
        return None

    members = view.find(Service, "stack", stack_name_of(service))
    servers = [each for each in members if not software.is_infrastructure(each.spec) and _is_listening(view, each)]
    proxies = [each for each in servers if software.is_reverse_proxy(each.spec, _find_programs(view, each))]
    upstreams = _map_upstreams(view, servers, proxies)
    exposed = {each.id for each in servers if _has_visitors(view, each)}
    if exposed.isdisjoint(_find_clients(service.id, upstreams)):
        return None

    direct_proxies = [proxy for proxy in proxies if service.id in upstreams[proxy.id]]
    is_application = software.is_application_server(spec, _find_programs(view, service))
    # A whole route waits for a service that only a few of its requests need only if those would fail otherwise.
    can_wait_at_vip = all(_can_wait_at_vip(view, proxy, service) for proxy in direct_proxies)
    needs_hold = is_application or not can_wait_at_vip
    dependent_proxies = {each.id: upstreams[each.id] for each in proxies if needs_hold or len(upstreams[each.id]) == 1}
    return BackendRole(
        frontends=tuple(sorted(exposed & _find_clients(service.id, dependent_proxies))),
        ports=_find_request_ports(view, service, proxies),
        can_overlap=is_application or bool(direct_proxies),
        holds_ports=not can_wait_at_vip,
    )


def _map_upstreams(view: StoreView, servers: list[Service], proxies: list[Service]) -> dict[str, set[str]]:
    upstreams = {each.id: _find_upstreams(view, each) for each in servers}
    for proxy in proxies:
        upstreams[proxy.id] |= {each.id for each in servers if _connects_without_vip(view, proxy, each)}
    return upstreams


def _find_request_ports(view: StoreView, service: Service, proxies: list[Service]) -> tuple[int, ...]:
    ports = _find_listeners(view, service).ports
    if any(_shares_socket(view, proxy, service) for proxy in proxies):
        return (UNIX_SOCKET_PORT, *ports)
    return ports


def _can_wait_at_vip(view: StoreView, proxy: Service, server: Service) -> bool:
    times_out = software.has_short_connect_timeout(proxy.spec, _find_programs(view, proxy))
    return not times_out and not _connects_without_vip(view, proxy, server)


def _connects_without_vip(view: StoreView, proxy: Service, server: Service) -> bool:
    if _shares_socket(view, proxy, server):
        return True
    if not _is_dnsrr(server.spec) or not software.is_application_server(server.spec, _find_programs(view, server)):
        return False
    dependencies = (resolve_dependency(view, proxy, each) for each in proxy.spec.depends_on)
    return any(each.id == server.id for each in dependencies if each)


def _is_dnsrr(spec: ServiceSpec) -> bool:
    return spec.endpoint_spec is not None and spec.endpoint_spec.mode == "dnsrr"


def _shares_socket(view: StoreView, proxy: Service, server: Service) -> bool:
    programs = _find_programs(view, server)
    has_control_socket = software.does_background_work(server.spec, programs) and programs.isdisjoint(SERVER_PROGRAMS)
    if proxy.id == server.id or has_control_socket:
        return False
    sources = _mount_sources(server)
    socket_sources = {sources.get(PurePosixPath(target)) for target in _find_listeners(view, server).socket_mounts}
    return not socket_sources.isdisjoint(_mount_sources(proxy).values())


def _mount_sources(service: Service) -> dict[PurePosixPath, str]:
    container = service.spec.task_template.container_spec or ContainerSpec()
    return {PurePosixPath(mount.target): mount.source for mount in container.mounts if mount.source}


def _find_clients(service_id: str, upstreams: Mapping[str, set[str]]) -> set[str]:
    """Return the keys of `upstreams` that reach the service, directly or through each other."""
    reached = {service_id}
    while clients := {id for id in upstreams.keys() - reached if upstreams[id] & reached}:
        reached |= clients
    return reached - {service_id}


def _has_visitors(view: StoreView, service: Service) -> bool:
    """Check the allocation too: a deploy's planner hides the ports and changed routes of the services that it has yet to plan."""
    networks = (view.get(Network, vip.network_id) for vip in service.endpoint.virtual_ips)
    is_on_ingress = any(network.spec.ingress for network in networks if network)
    return is_exposed(service.spec) or bool(service.endpoint.spec.ports) or is_on_ingress


def _find_upstreams(view: StoreView, service: Service) -> set[str]:
    """Include earlier tasks, because a proxy such as Caddy looks up a name only for its first request."""
    reports = (task.status.network_use for task in view.find(Task, "service", service.id))
    return {id for report in reports if report for id in report.upstreams}


def _find_programs(view: StoreView, service: Service) -> set[str]:
    return set(_find_listeners(view, service).programs)


def _is_listening(view: StoreView, service: Service) -> bool:
    """A data store does not count."""
    report = _find_listeners(view, service)
    return bool(report.ports or report.socket_mounts) and _DATA_STORE_PORTS.isdisjoint(report.ports)


def _find_listeners(view: StoreView, service: Service) -> NetworkUse:
    """Return the fullest report of where the service listens, or listened before it went down."""
    tasks = view.find(Task, "service", service.id)
    running = [task for task in tasks if should_task_run(task) and task.status.state is TaskState.RUNNING]
    reports = (task.status.network_use for task in running or tasks)
    return max(filter(None, reports), key=lambda each: len(each.ports) + len(each.socket_mounts), default=NetworkUse())
