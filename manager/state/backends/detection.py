"""Determines from the workers' reports whether a service is a backend. Admission stores the result in the service's policy.

A backend listens on a TCP port, and an exposed service of its stack has looked up its name, directly or through other backends.
`depends_on` proves nothing: it is often omitted, and it also names queue workers.

Applications look up their caches too, and Prometheus looks up a scheduler's metrics port. Well-known names and ports rule those out.

A site may also call its scheduler, which must never run twice. Tasks therefore overlap only with evidence that they serve requests: a
reverse proxy uses them, or they are a known application server. Any other backend stops first, while connections to it wait.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.model import Network, Service, ServiceSpec, Task, TaskState
from common.model.service_policy import BackendRole
from manager.state.backends import software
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
    if role and software.does_background_work(spec):
        return replace(role, can_overlap=False)
    return role


def _observe_role(view: StoreView, service: Service, spec: ServiceSpec) -> BackendRole | None:
    ports = _find_request_ports(view, service)
    if not ports:
        return None

    members = view.find(Service, "stack", service.spec.labels.get(STACK_LABEL, ""))
    servers = [
        each for each in members if not software.is_infrastructure(each.spec) and _find_request_ports(view, each)
    ]
    upstreams = {each.id: _find_upstreams(view, each) for each in servers}
    exposed = {each.id for each in servers if _has_visitors(view, each)}
    if exposed.isdisjoint(_find_clients(service.id, upstreams)):
        return None

    proxies = {each.id: upstreams[each.id] for each in servers if software.is_reverse_proxy(each.spec)}
    is_application = software.is_application_server(spec)
    # A whole route must not wait for a service that only a few of its requests need.
    dependent_proxies = {id: targets for id, targets in proxies.items() if is_application or len(targets) == 1}
    return BackendRole(
        frontends=tuple(sorted(exposed & _find_clients(service.id, dependent_proxies))),
        ports=ports,
        can_overlap=is_application or bool(_find_clients(service.id, proxies)),
    )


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


def _find_request_ports(view: StoreView, service: Service) -> tuple[int, ...]:
    """Return the ports on which the service listens, or listened before it went down. A data store has none."""
    tasks = view.find(Task, "service", service.id)
    running = [task for task in tasks if should_task_run(task) and task.status.state is TaskState.RUNNING]
    reports = (task.status.network_use for task in running or tasks)
    ports = max((report.ports for report in reports if report), key=len, default=())
    return ports if _DATA_STORE_PORTS.isdisjoint(ports) else ()
