"""Endpoints that list web routes with their services, certificates and errors."""

from __future__ import annotations

from datetime import UTC, datetime

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import timestamp_json
from common.auth import caller
from common.auth.redaction import without_secrets
from common.errors import InvalidArgument, errors_of_field
from common.model import Node, Service, WebRoute
from common.model.web import HTTP_PORT, HTTPS_PORT, TLS_OFF
from common.notation.web import parse_web_route
from common.protocol.checkup import ERROR
from common.responses.web import RouteJson
from common.specs.route_checks import check_web_route
from common.web.idn import display_hostname
from common.web.service_routes import is_localhost_name
from manager.api.base import Endpoints
from manager.findings import route_problems, web_details
from manager.findings.development import route_notices
from manager.findings.verdict import ServiceAssessor
from manager.state.services.health import assess_health
from manager.state.services.released_ports import has_released_ports
from manager.state.status.problems import CERTIFICATE, exposed_port
from manager.state.web.served_routes import served_web_routes
from manager.store.base import StoreView

PATH = "/shoal/v1/cluster/web"


class WebRoutesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(PATH, self.list),
            web.get(f"{PATH}/ready", self.wait_until_ready),
            web.get(f"{PATH}/check", self.check_route),
        ]

    async def check_route(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/web/check?address=ADDRESS&port=PORT`: Fails if a deploy would reject a route with these
        values. Both are optional.
        """
        try:
            route = msgspec.convert(parse_web_route(request.query.get("address", "example.com")), WebRoute)
        except ValueError as error:
            raise InvalidArgument(str(error), field="Address") from None
        with errors_of_field("Address"):
            check_web_route(route)
        with errors_of_field("Port"):
            port = http.query_int(request, "port") or 0
            check_web_route(replace(route, port=port))
        return http.json_response({})

    async def list(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/web`: Lists [routes](web.md) with their targets, `Settings` and `Certificate`. `Troubles`
        lists problems, with node problems last; `Nodes` groups those by node name. `Steps` maps some problems to a suggested
        fix. `Down` means that requests fail. `Pending` means that the first certificate is being issued.
        """
        checker = self._context.hostname_checker
        services = sorted(self._context.view.all(Service), key=lambda service: service.spec.name)
        view = self._context.store.view()
        routes = [(service, route) for service in services for route in served_web_routes(view, service.spec)]
        hosts = {host for _, route in routes for host in (route.host, *route.redirect_from)}
        await checker.recheck_failed(self._context.store.view(), hosts)
        assessor = ServiceAssessor(self._context.store.view(), checker, self._context.vault.unseal_secret)
        return http.json_response([self._route_json(assessor, service, route) for service, route in routes])

    async def wait_until_ready(self, request: web.Request) -> web.Response:
        """Respond when all nodes have applied the current routing state, or after a few seconds."""
        await self._context.dispatcher.wait_for_endpoints_applied()
        return http.json_response({})

    def _route_json(self, assessor: ServiceAssessor, service: Service, route: WebRoute) -> RouteJson:
        """Serialize a route.

        `Troubles` lists its problems, ending with the per-node errors that are also in `Nodes`. `Steps` maps some of them to a
        suggested fix. `Down` is true if one of them makes requests fail. `Shown` is the URL with its hostname in Unicode. `Pending`
        is true while the first certificate is being issued. `Notices` lists the hostnames that do not reach a development node.
        """
        view = self._context.store.view()
        problems = [*assessor.route_problems(service, route, assess_health(view, service))]
        custom = assessor.custom_certificate(route)
        certificates = route_problems.find_acme_certificates(view, route)
        certificate = None if custom.certificate else certificates.get(route.host)
        parsed = custom.certificate or web_details.parse_acme_certificate(certificate)
        shown = replace(route, maintenance=route.maintenance or service.maintenance)
        settings = web_details.route_settings_json(view, shown)
        if service.spec.middleware_sources and caller.current_caller().role == caller.DEPLOY:
            settings = without_secrets(settings)  # such as the headers that another stack's middleware adds
        return {
            "Address": route.host_path,
            "URL": _route_url(view, route),
            "Shown": _route_url(view, replace(route, host=display_hostname(route.host))),
            "Service": service.spec.name,
            "ServiceID": service.id,
            "Port": route.port or exposed_port(view, service),
            "Settings": settings,
            "Certificate": web_details.certificate_json(parsed, certificate) if parsed else None,
            "Pending": bool(certificates)
            and not parsed
            and not (certificate and (certificate.error or certificate.is_deferred)),
            "Until": timestamp_json(datetime.fromtimestamp(parsed.not_after, UTC)) if parsed else None,
            "Troubles": [problem.text for problem in problems],
            "Steps": {each.text: each.remedy for each in problems if each.remedy and each.check != CERTIFICATE},
            "Notices": [text for text, _ in route_notices(view, route, self._context.hostname_checker)],
            "Down": any(problem.level == ERROR for problem in problems),
            "Nodes": route_problems.proxy_errors_by_node(view),
        }


def service_urls(view: StoreView, service: Service) -> list[str]:
    """Return the URLs of the service's routes, or an empty list if no node has a working proxy."""
    routes = served_web_routes(view, service.spec)
    if not routes or not route_problems.has_working_proxy(view):
        return []
    return [_route_url(view, route) for route in routes if not _has_yielded_port(view, route)]


def _proxy_ports(view: StoreView, route: WebRoute) -> set[int]:
    """Return the ports on which the nodes serve the route."""
    return {int(port) for port in view.sizes(Node, "http_port" if route.tls == TLS_OFF else "https_port")}


def _has_yielded_port(view: StoreView, route: WebRoute) -> bool:
    """Return whether a service publishes the port of a `localhost` route. This is known before the nodes report it."""
    if not is_localhost_name(route.host):
        return False
    return all(_is_held_by_service(view, f"{port}/tcp") for port in _proxy_ports(view, route))


def _is_held_by_service(view: StoreView, port: str) -> bool:
    return not all(has_released_ports(view, service) for service in view.find(Service, "port", port))


def _route_url(view: StoreView, route: WebRoute) -> str:
    """Return the route's URL. That of a `localhost` name includes the proxy's port, since no router can translate it."""
    if is_localhost_name(route.host):
        standard = HTTP_PORT if route.tls == TLS_OFF else HTTPS_PORT
        ports = _proxy_ports(view, route)
        if len(ports) == 1 and standard not in ports:
            return replace(route, host=f"{route.host}:{ports.pop()}").url
    return route.url
