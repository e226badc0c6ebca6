"""Endpoints that list web routes with their services, certificates and errors."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.model import Node, Service, Task, TaskState, WebCertificate, WebRoute
from common.model.feature_gates import ROUTE_OPTIONS
from common.model.web import HTTP_PORT, HTTPS_PORT, TLS_OFF
from common.web.idn import display_hostname
from common.web.route_support import has_gated_access_control
from common.web.service_routes import (
    acme_hostnames,
    all_web_routes,
    closed_traefik_paths,
    is_localhost_name,
    terminates_tls,
)
from manager.api import web_details
from manager.api.base import Endpoints
from manager.state.health import assess_health
from manager.state.lookup import node_name, redact_if_hidden, summarize_names
from manager.state.scale import wakes_on_request
from manager.state.slots import desired_replicas
from manager.state.web_certificates import find_serving_certificate, is_from_previous_ca
from manager.store.base import StoreView
from manager.validation.ignored_settings import IgnoredSetting, unenforced_access_controls
from manager.validation.web import describe_unreachable_forward_auth

PATH = "/shoal/v1/cluster/web"


class WebRoutesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.list), web.get(f"{PATH}/ready", self.wait_until_ready)]

    async def list(self, request: web.Request) -> web.Response:
        checker = self._context.hostname_checker
        services = sorted(self._context.view.all(Service), key=lambda service: service.spec.name)
        routes = [(service, route) for service in services for route in all_web_routes(service.spec)]
        hosts = {host for _, route in routes for host in (route.host, *route.redirect_from)}
        await checker.recheck_failed(self._context.store.view(), hosts)
        view = self._context.store.view()
        unenforced = {service.id: unenforced_access_controls(view, service.spec) for service in services}
        custom = web_details.custom_certificate_ids(route for _, route in routes)
        return http.json_response(
            [self._route_json(service, route, unenforced[service.id], custom) for service, route in routes]
        )

    async def wait_until_ready(self, request: web.Request) -> web.Response:
        """Respond when all nodes have applied the current routing state, or after a few seconds."""
        await self._context.dispatcher.wait_for_endpoints_applied()
        return http.json_response({})

    def _route_json(
        self, service: Service, route: WebRoute, unenforced: Iterable[IgnoredSetting], custom_ids: Mapping[str, str]
    ) -> dict[str, Any]:
        """Serialize a route.

        `Troubles` lists its errors, ending with the per-node errors that are also in `Nodes`. `Steps` maps some errors to a
        suggested fix. `Shown` is the URL with its hostname in Unicode. `Pending` is true while the first certificate is being
        issued.
        """
        view = self._context.store.view()
        secret_id = route.certificate or (custom_ids.get(route.host, "") if terminates_tls(route) else "")
        custom = web_details.inspect_custom_certificate(view, route, secret_id, self._context.vault.unseal_secret)
        certificates = {host: find_serving_certificate(view, host) for host in acme_hostnames([route])}
        certificate = None if custom.certificate else certificates.get(route.host)
        parsed = custom.certificate or web_details.parse_acme_certificate(certificate)
        errors = [
            *_route_errors(view, service, route, certificates),
            *(f"{finding.text}: {finding.next}" for finding in custom.findings),
            *(setting.reason for setting in unenforced if setting.host_path in ("", route.host_path)),
        ]
        dns_errors = self._context.hostname_checker.problems_for(route)
        nodes = {
            node_name(node): node.description.proxy_error
            for node in view.all(Node)
            if node.description.proxy_error and node.status.state != "down"
        }
        node_errors = {f"node {name}: {error}": web_details.PORT_CONFLICT_HINT for name, error in nodes.items()}
        return {
            "Address": route.host_path,
            "URL": _route_url(view, route),
            "Shown": _route_url(view, replace(route, host=display_hostname(route.host))),
            "Service": service.spec.name,
            "ServiceID": service.id,
            "Port": route.port or _exposed_port(view, service),
            "Settings": web_details.route_settings_json(view, route),
            "Certificate": web_details.certificate_json(parsed, certificate) if parsed else None,
            "Pending": bool(certificates) and not parsed and not (certificate and certificate.error),
            "Until": datetime.fromtimestamp(parsed.not_after, UTC) if parsed else None,
            "Troubles": [*errors, *dns_errors, *node_errors],
            "Steps": {**dns_errors, **node_errors},
            "Nodes": nodes,
        }


def service_urls(view: StoreView, service: Service) -> list[str]:
    """Return the URLs of the service's routes, or an empty list if no node has a working proxy."""
    routes = all_web_routes(service.spec)
    routable = routes and any(
        node.status.state != "down" and not node.description.proxy_error for node in view.all(Node)
    )
    return [_route_url(view, route) for route in routes] if routable else []


def _route_url(view: StoreView, route: WebRoute) -> str:
    """Return the route's URL. That of a `localhost` name includes the proxy's port, since no router can translate it."""
    if is_localhost_name(route.host):
        index, standard = (0, HTTP_PORT) if route.tls == TLS_OFF else (1, HTTPS_PORT)
        ports = {node.description.proxy_listen.ports[index] for node in view.all(Node)}
        if len(ports) == 1 and standard not in ports:
            return replace(route, host=f"{route.host}:{ports.pop()}").url
    return route.url


def _exposed_port(view: StoreView, service: Service) -> int:
    """Return the port that the image exposes, as reported by the service's tasks, or 0."""
    return max((task.status.web_port for task in view.find(Task, "service", service.id)), default=0)


def _route_errors(
    view: StoreView, service: Service, route: WebRoute, certificates: Mapping[str, WebCertificate | None]
) -> Iterator[str]:
    running = [task for task in view.find(Task, "service", service.id) if task.status.state is TaskState.RUNNING]
    asleep = wakes_on_request(service.spec) and not service.stopped and not desired_replicas(service.spec.mode)
    if route.maintenance and route.host_path in closed_traefik_paths(service.spec):
        yield "closed because its Traefik labels are not supported: fix them, or define the route in x-shoal.web"
    elif not (running or asleep or route.redirect):
        reason = assess_health(view, service).reason
        yield f"no task is ready: {reason}" if reason else "no tasks are running"
    elif not (route.port or _exposed_port(view, service) or route.redirect or asleep):
        yield f"the image does not expose exactly one TCP port: specify one, such as {route.host}:8000{route.path}"
    if error := describe_unreachable_forward_auth(view, route):
        yield error
    if has_gated_access_control(route) and (outdated := _nodes_without_route_options(view)):
        yield f"the route is disabled on {summarize_names(outdated)}, whose release cannot enforce its access control: upgrade Shoal there"
    proxy_errors = _proxy_errors(view, route)
    if proxy_errors and caller.current_caller().role == caller.VIEW:  # HAProxy quotes the settings that it rejects
        proxy_errors = ["the proxy rejected a setting of this route: the view role cannot see the details"]
    yield from proxy_errors
    yield from _acme_errors(view, route, certificates)
    for other in view.find(Service, "web", route.host_path):
        if other.id != service.id and not route.weight:  # label routes were enabled after both services existed
            yield f"{redact_if_hidden(view, other, f'service {other.spec.name}')} also uses this route"


def _nodes_without_route_options(view: StoreView) -> list[str]:
    nodes = (node for node in view.all(Node) if node.status.state == "ready")
    return [node_name(node) for node in nodes if ROUTE_OPTIONS not in node.description.features]


def _proxy_errors(view: StoreView, route: WebRoute) -> list[str]:
    nodes, key = [*view.all(Node)], route.host_path
    refusals = {node.description.raw_config_errors.get(key) for node in nodes if route.haproxy_config}
    errors = {node.description.route_errors.get(key) for node in nodes if node.status.state != "down"}
    return [
        *(f"haproxy_config was rejected: {text}" for text in sorted(filter(None, refusals))),
        *sorted(filter(None, errors)),
    ]


def _acme_errors(view: StoreView, route: WebRoute, certificates: Mapping[str, WebCertificate | None]) -> Iterator[str]:
    """Yield the certificate error of the route's host, then any different errors of its `redirect_from` hostnames."""
    if host_error := _acme_error(view, certificates[route.host]) if certificates else "":
        yield host_error
    for host, certificate in certificates.items():
        if (error := _acme_error(view, certificate)) not in ("", host_error):
            yield f"{display_hostname(host)}: {error}"
    if not certificates:  # ACME is used only if the route's own host is public
        for host in acme_hostnames(replace(route, host=name, redirect_from=[]) for name in route.redirect_from):
            yield f"{display_hostname(host)} gets no certificate because it redirects to a private hostname: give it its own route"


def _acme_error(view: StoreView, certificate: WebCertificate | None) -> str:
    if certificate is None or not certificate.chain:
        return (certificate.error if certificate else "") or "certificate issuance is pending"
    renewal = f"renewal failed: {certificate.error}" if certificate.error else "renewal is pending"
    if certificate.not_after <= view.now:
        return f"the certificate has expired, and {renewal}"
    if is_from_previous_ca(view, certificate):
        return f"the certificate is from the previous CA, and {renewal}"
    return certificate.error and f"certificate {renewal}"
