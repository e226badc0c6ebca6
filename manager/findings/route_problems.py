"""Finds the problems of one web route: its backend, its proxy configuration and its certificate."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from common.auth import caller
from common.model import EPOCH, Node, Service, Task, TaskState, WebCertificate, WebCertificateSpec, WebRoute
from common.model.web import RECORD_PRESENT
from common.protocol.checkup import ERROR, WARNING
from common.web.idn import display_hostname
from common.web.service_routes import acme_hostnames, closed_traefik_paths, explicit_web_routes, needs_acme_certificate
from manager.findings.overdue import format_last_success
from manager.findings.web_details import PORT_CONFLICT_HINT
from manager.state.lookup import node_name, redact_if_hidden, summarize_names
from manager.state.previews.preview_routes import describe_route_conflict
from manager.state.previews.previews import find_preview_group
from manager.state.services.health import ServiceHealth
from manager.state.stack_policy import (
    owner_policy,
)
from manager.state.status.problems import (
    CERTIFICATE,
    PORT,
    PROXY,
    ROUTE,
    TASKS,
    ServiceProblem,
    explain_closed_ports,
    exposed_port,
    find_closed_ports,
)
from manager.state.status.request_failures import find_request_problem
from manager.state.tasks.scale import wakes_on_request
from manager.state.tasks.silent_tasks import is_on_silent_node
from manager.state.tasks.slots import desired_replicas, reported_task_status, should_task_run
from manager.state.web.certificate_budget import find_budget_wait
from manager.state.web.web_certificates import find_serving_certificate, is_from_previous_ca
from manager.store.base import StoreView
from manager.store.resource_keys import resource_key
from manager.validation.web import describe_unreachable_forward_auth

_CERTIFICATE_PENDING = "certificate issuance is pending"


def find_backend_problem(
    view: StoreView, service: Service, route: WebRoute, health: ServiceHealth
) -> ServiceProblem | None:
    """Return why the route's requests reach no application or mostly fail, or None."""
    if route.maintenance and route.host_path in closed_traefik_paths(service.spec):
        text = "closed because its Traefik labels are not supported: fix them, or define the route in x-shoal.web"
        return ServiceProblem(ROUTE, ERROR, text)

    is_asleep = wakes_on_request(service.spec) and not service.stopped and not desired_replicas(service.spec.mode)
    if route.redirect or is_asleep:
        return None
    if not any(_is_serving(view, task) for task in view.find(Task, "service", service.id)):
        text = f"no task is ready: {health.reason}" if health.reason else "no tasks are running"
        return ServiceProblem(TASKS, ERROR, text)

    port = route.port or exposed_port(view, service)
    if not port:
        text = f"the image does not expose exactly one TCP port: specify one, such as {route.host}:8000{route.path}"
        return ServiceProblem(ROUTE, ERROR, text)
    report = find_closed_ports(view, service)
    if port in report.ports and not route.maintenance:
        cause, remedy = explain_closed_ports({port}, report)
        return ServiceProblem(PORT, ERROR, f"the service {cause}", remedy)
    return find_request_problem(view, service, route)


def _is_serving(view: StoreView, task: Task) -> bool:
    if is_on_silent_node(view, task):
        return False
    status = reported_task_status(task)
    return status.state is TaskState.RUNNING and status.healthy and should_task_run(task)


def find_config_problems(view: StoreView, service: Service, route: WebRoute) -> Iterator[ServiceProblem]:
    """Yield the route's settings that the proxies cannot apply."""
    if error := describe_unreachable_forward_auth(view, route):
        yield ServiceProblem(ROUTE, ERROR, error)

    group = find_preview_group(view, owner_policy(view, service).group)
    if group and (conflict := describe_route_conflict(group.spec, route)):
        yield ServiceProblem(ROUTE, ERROR, f"closed because {conflict}", "remove the route's setting, and deploy again")

    proxy_errors = _proxy_errors(view, route)
    if proxy_errors and caller.current_caller().role == caller.VIEW:  # HAProxy quotes the settings that it rejects
        proxy_errors = ["the proxy rejected a setting of this route: the view role cannot see the details"]
    for error in proxy_errors:
        yield ServiceProblem(ROUTE, WARNING, error)

    for other in view.find(Service, "web", route.host_path):
        if other.id != service.id and not route.weight:  # label routes were enabled after both services existed
            owner = redact_if_hidden(view, other, f"service {other.spec.name}")
            yield ServiceProblem(ROUTE, WARNING, f"{owner} also uses this route")


def find_share_problems(view: StoreView, route: WebRoute) -> Iterator[ServiceProblem]:
    """Yield a warning if any proxy refuses the route's further requests, because the route holds too many connections."""
    live = (node for node in view.find(Node, "ingress_error", "true") if node.status.state != "down")
    names = sorted(node_name(node) for node in live if route.host_path in node.description.routes_at_share)
    if names:
        text = f"the route holds its full share of the proxy's connections on {summarize_names(names)}, so further requests are refused"
        remedy = 'close idle WebSockets and streams, or raise the limit (see "Proxy connections" in docs/reference/limits.md)'
        yield ServiceProblem(ROUTE, WARNING, text, remedy)


def proxy_errors_by_node(view: StoreView) -> dict[str, str]:
    """Return why nodes serve no routes at all, by node name."""
    return {node_name(node): node.description.proxy_error for node in _nodes_with_failed_proxy(view)}


def has_working_proxy(view: StoreView) -> bool:
    live_nodes = view.count(Node) - view.size(Node, "state", "down")
    return len(_nodes_with_failed_proxy(view)) < live_nodes


def _nodes_with_failed_proxy(view: StoreView) -> list[Node]:
    nodes = view.find(Node, "ingress_error", "true")
    return [node for node in nodes if node.status.state != "down" and node.description.proxy_error]


def find_proxy_problems(view: StoreView) -> list[ServiceProblem]:
    errors = proxy_errors_by_node(view)
    level = WARNING if has_working_proxy(view) else ERROR
    return [ServiceProblem(PROXY, level, f"node {name}: {error}", PORT_CONFLICT_HINT) for name, error in errors.items()]


def find_acme_certificates(view: StoreView, route: WebRoute) -> dict[str, WebCertificate | None]:
    return {host: _find_certificate(view, host) for host in acme_hostnames([route])}


def _find_certificate(view: StoreView, host: str) -> WebCertificate | None:
    """Return the hostname's certificate. That of a preview is anticipated, so that `up` can report a wait for the budget."""
    if certificate := find_serving_certificate(view, host):
        return certificate
    for service in view.find(Service, "uses", resource_key("certificate", host)):
        if group := owner_policy(view, service).group:
            spec = WebCertificateSpec(name=host, names=[host])
            return WebCertificate(id="", spec=spec, preview_group=group)
    return None


def list_deferred_hostnames(view: StoreView, route: WebRoute) -> list[str]:
    certificates = find_acme_certificates(view, route)
    return [host for host, certificate in certificates.items() if certificate and certificate.is_deferred]


def has_never_served(view: StoreView, service: Service, route: WebRoute) -> bool:
    """Return whether the route's hostname still lacks its first ACME certificate, and did not just work without one."""
    earlier = explicit_web_routes(service.previous_spec) if service.previous_spec else ()
    routes = (*explicit_web_routes(service.spec), *earlier)
    if not all(needs_acme_certificate(each) for each in routes if each.host == route.host):
        return False
    certificate = find_serving_certificate(view, route.host)
    return certificate is None or not certificate.chain


def find_acme_problems(view: StoreView, route: WebRoute) -> Iterator[ServiceProblem]:
    certificates = find_acme_certificates(view, route)
    own = certificates.get(route.host)
    has_failed = own is not None and own.not_after <= view.now and bool(own.error or own.chain)
    is_over_budget = any(_describe_budget_wait(view, certificate) for certificate in certificates.values())
    for error, is_pending in _acme_errors(view, route, certificates):
        if is_over_budget:
            remedy = "wait, or use the group's wildcard, which covers NAME-NUMBER.DOMAIN after `shoal web update --dns`"
        elif is_pending:
            remedy = "wait, and check again with `shoal status`"
        else:
            remedy = f"fix the cause, then retry with `shoal web renew {route.host}`"
        yield ServiceProblem(CERTIFICATE, ERROR if has_failed else WARNING, error, remedy, is_pending=is_pending)


def _proxy_errors(view: StoreView, route: WebRoute) -> list[str]:
    nodes = view.find(Node, "ingress_error", "true")
    key = route.host_path
    refusals = {node.description.raw_config_errors.get(key) for node in nodes if route.haproxy_config}
    errors = {node.description.route_errors.get(key) for node in nodes if node.status.state != "down"}
    return [
        *(f"haproxy_config was rejected: {text}" for text in sorted(filter(None, refusals))),
        *sorted(filter(None, errors)),
    ]


def _acme_errors(
    view: StoreView, route: WebRoute, certificates: Mapping[str, WebCertificate | None]
) -> Iterator[tuple[str, bool]]:
    """Yield (error, whether the first order is pending) for the route's host, then for `redirect_from` hostnames that differ."""
    if host_error := describe_certificate_problem(view, certificates[route.host]) if certificates else "":
        yield host_error, _is_pending(view, certificates[route.host])
    for host, certificate in certificates.items():
        if (error := describe_certificate_problem(view, certificate)) not in ("", host_error):
            yield f"{display_hostname(host)}: {error}", _is_pending(view, certificate)
    if not certificates:  # ACME is used only if the route's own host is public
        for host in acme_hostnames(replace(route, host=name, redirect_from=[]) for name in route.redirect_from):
            error = f"{display_hostname(host)} gets no certificate because it redirects to a private hostname: give it its own route"
            yield error, False


def _describe_budget_wait(view: StoreView, certificate: WebCertificate | None) -> str:
    if certificate is None or certificate.not_after > view.now:
        return ""
    wait = find_budget_wait(view, certificate)
    return f"waiting for a certificate: {wait.reason}" if wait else ""


def _is_pending(view: StoreView, certificate: WebCertificate | None) -> bool:
    if _describe_budget_wait(view, certificate):
        return False
    return certificate is None or not (certificate.chain or certificate.error)


def describe_certificate_problem(view: StoreView, certificate: WebCertificate | None) -> str:
    if wait := _describe_budget_wait(view, certificate):
        return wait
    if certificate is None:
        return _CERTIFICATE_PENDING
    if certificate.is_deferred:  # only a notice
        return ""
    problem = _describe_order_problem(view, certificate)
    return problem and problem + _describe_next_attempt(view, certificate)


def _describe_order_problem(view: StoreView, certificate: WebCertificate) -> str:
    if not certificate.chain:
        return certificate.error or _CERTIFICATE_PENDING
    last_success = format_last_success(certificate.not_before) if certificate.not_before != EPOCH else ""
    renewal = f"renewal failed: {certificate.error}{last_success}" if certificate.error else "renewal is pending"
    if certificate.not_after <= view.now:
        return f"the certificate has expired, and {renewal}"
    if is_from_previous_ca(view, certificate):
        return f"the certificate is from the previous CA, and {renewal}"
    return certificate.error and f"certificate {renewal}"


def _describe_next_attempt(view: StoreView, certificate: WebCertificate) -> str:
    if certificate.error and certificate.retry_at > view.now:
        return f"; the next attempt is at {certificate.retry_at:%Y-%m-%d %H:%M} UTC"
    awaited = [each for each in certificate.active_records if each.published_at and each.visibility != RECORD_PRESENT]
    if certificate.order and awaited:
        return f"; the current attempt is waiting for DNS record {awaited[0].name} to propagate"
    return ""
