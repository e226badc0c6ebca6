"""Endpoints that list web routes with their services, certificates and errors."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.model import Node, Service, Task, TaskState, WebCertificate, WebRoute
from common.web.idn import display_hostname
from common.web.service_routes import all_routes, covers_hostname, needs_acme_certificate
from manager.api import web_details
from manager.api.context import Endpoints
from manager.state.health import assess_health
from manager.state.lookup import node_name, redact_if_hidden
from manager.state.scale import wakes_on_request
from manager.state.slots import desired_replicas
from manager.store.base import View

PATH = "/shoal/v1/cluster/web"


class WebRoutesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.list), web.get(f"{PATH}/ready", self.wait_until_ready)]

    async def list(self, request: web.Request) -> web.Response:
        """List the routes of the services that the caller is allowed to see."""
        names = self._context.names
        services = sorted(self._context.view.all(Service), key=lambda service: service.spec.name)
        found = [(service, address) for service in services for address in all_routes(service.spec)]
        hosts = {host for _, address in found for host in (address.host, *address.also)}
        await names.recheck_failed(self._context.store.view(), hosts)
        return http.json_response([self._route_json(*one) for one in found])

    async def wait_until_ready(self, request: web.Request) -> web.Response:
        """Respond when all nodes have applied the current routing state, or after a few seconds."""
        await self._context.dispatcher.wait_for_endpoints_applied()
        return http.json_response({})

    def _route_json(self, service: Service, address: WebRoute) -> dict[str, Any]:
        """Serialize a route.

        `Troubles` lists its errors, ending with the per-node errors that are also in `Nodes`. `Steps` maps some errors to a
        suggested fix. `Shown` is the URL with its hostname in Unicode. `Pending` is true while the first certificate is being
        issued.
        """
        view = self._context.store.view()
        known = view.all(WebCertificate) if needs_acme_certificate(address) else ()
        certificate = next((one for one in known if covers_hostname(one.spec.names, address.host)), None)
        found = web_details.route_certificate(view, address, certificate, self._context.vault.unseal_secret)
        troubles = [
            *_route_errors(view, service, address, certificate),
            *web_details.custom_certificate_errors(view, address, found),
        ]
        names = self._context.names.problems_for(address)
        nodes = {
            node_name(node): node.description.web
            for node in view.all(Node)
            if node.description.web and node.status.state != "down"
        }
        away = {f"node {name}: {trouble}": web_details.PORT_CONFLICT_HINT for name, trouble in nodes.items()}
        return {
            "Address": address.host_path,
            "URL": address.url,
            "Shown": replace(address, host=display_hostname(address.host)).url,
            "Service": service.spec.name,
            "ServiceID": service.id,
            "Port": address.port or _exposed_port(view, service),
            "Settings": web_details.route_settings_json(view, address),
            "Certificate": web_details.certificate_json(found, certificate) if found else None,
            "Pending": needs_acme_certificate(address)
            and not (certificate and (certificate.chain or certificate.trouble)),
            "Until": datetime.fromtimestamp(found.not_after, UTC) if found else None,
            "Troubles": [*troubles, *names, *away],
            "Steps": {**names, **away},
            "Nodes": nodes,
        }


def service_urls(view: View, service: Service) -> list[str]:
    """Return the URLs of the service's routes, or an empty list if no node has a working proxy."""
    found = all_routes(service.spec)
    leads = found and any(node.status.state != "down" and not node.description.web for node in view.all(Node))
    return [address.url for address in found] if leads else []


def _exposed_port(view: View, service: Service) -> int:
    """Return the port that the image exposes, as reported by the service's tasks, or 0."""
    return max((task.status.web_port for task in view.find(Task, "service", service.id)), default=0)


def _route_errors(view: View, service: Service, address: WebRoute, certificate: WebCertificate | None) -> Iterator[str]:
    runs = [task for task in view.find(Task, "service", service.id) if task.status.state is TaskState.RUNNING]
    sleeps = wakes_on_request(service.spec) and not service.stopped and not desired_replicas(service.spec.mode)
    if not (runs or sleeps or address.redirect):
        why = assess_health(view, service).why
        yield f"no task is ready: {why}" if why else "no task runs"
    elif not (address.port or _exposed_port(view, service) or address.redirect or sleeps):
        yield f"its image exposes no TCP port, or several: name one, as {address.host}:8000{address.path}"
    if address.raw:
        refusals = (node.description.raw_refusals.get(address.host_path) for node in view.all(Node))
        yield from (f"its raw lines are left out: {refusal}" for refusal in sorted({*filter(None, refusals)}))
    if needs_acme_certificate(address) and not (certificate and certificate.chain):
        yield (certificate.trouble if certificate else "") or "its certificate is on the way"
    elif certificate and certificate.trouble:
        yield f"its certificate could not be renewed: {certificate.trouble}"
    for other in view.find(Service, "web", address.host_path):
        if other.id != service.id and not address.weight:  # label routes were enabled after both services existed
            yield f"{redact_if_hidden(view, other, f'service {other.spec.name}')} has this address, too"
