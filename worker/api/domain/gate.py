"""Applies the rules of the dashboard's domain to each request, before authentication."""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property

from aiohttp import web
from aiohttp.typedefs import Middleware

from common.api import http
from common.errors import Forbidden, NotFound, Unauthorized, Unavailable
from common.protocol.domain_listener import DomainListenerConfig
from common.web import dashboard
from common.web.service_routes import CLUSTER_PROBE_PATH, DASHBOARD_PROBE_SCHEME, PROBE_SCHEME_HEADER
from worker.api.domain.addresses import Networks, find_forwarded_address, is_in_networks, parse_networks
from worker.api.domain.visit import DomainVisit, find_domain_visit, is_outage_visit

HSTS = "max-age=31536000"  # without includeSubDomains, because those belong to the stacks


class DomainGate:
    """Checks the domain's requests, and passes all others on. `create_public_endpoints` is called for the first visitor."""

    def __init__(self, create_public_endpoints: Callable[[], Middleware], receive_webhook: http.Handler) -> None:
        self._create_public_endpoints = create_public_endpoints
        self._receive_webhook = receive_webhook
        self._config = DomainListenerConfig()
        self._allowed: Networks = ()
        self._trusted: Networks = ()
        self._open_requests: dict[int, web.Request] = {}  # those to which the allow list applies

    @cached_property
    def _public_endpoints(self) -> Middleware:
        return self._create_public_endpoints()

    def configure(self, config: DomainListenerConfig) -> None:
        """Apply the settings, and abort the open requests of visitors that are no longer allowed."""
        self._config = config
        self._allowed = parse_networks(config.domain.allow if config.domain else ())
        self._trusted = parse_networks(config.trusted)
        for request in self._open_requests.values():
            address = self._find_address(request)
            if not self._is_allowed(address):
                http.abort_request(request, self._not_allowed_error(address))

    @web.middleware
    async def check_request(self, request: web.Request, handler: http.Handler) -> web.StreamResponse:
        if request.transport is None:  # so it is unknown which listener accepted it
            raise Unauthorized("the connection closed before its client was identified")
        visit = find_domain_visit(request)
        if visit is None:
            return await handler(request)

        address = self._find_address(request)
        request[http.FORWARDED_ADDRESS] = address
        if not _has_domain_as_host(request, visit):
            return http.json_response({"message": f"this connection serves only {visit.domain.hostname}"}, 421)
        if is_outage_visit(request):
            raise Unavailable("the cluster's managers have no quorum: try again later")
        if request.rel_url.raw_path == CLUSTER_PROBE_PATH:  # the managers may not be on the allow list
            return _respond_to_probe()
        self._check_ready(visit)
        if _is_service_worker_script(request):
            raise NotFound("the dashboard has no service worker")
        if request.rel_url.raw_path.startswith(dashboard.WEBHOOK_PATH_PREFIX):
            return await self._receive_webhook(request)
        if not self._is_allowed(address):
            raise self._not_allowed_error(address)

        self._open_requests[id(request)] = request
        try:
            if request.path == "/" and request.method in ("GET", "HEAD"):
                return _redirect_to_dashboard()
            return await self._public_endpoints(request, handler)
        finally:
            del self._open_requests[id(request)]

    def _find_address(self, request: web.Request) -> str:
        forwarded_for = request.headers.getall("X-Forwarded-For", ())
        return find_forwarded_address(request.remote or "", forwarded_for, self._trusted)

    def _is_allowed(self, address: str) -> bool:
        return not self._allowed or is_in_networks(address, self._allowed)

    def _not_allowed_error(self, address: str) -> Forbidden:
        remedy = "ask an admin to add it"
        if is_in_networks(address, self._trusted):
            remedy += (
                ". If that is a load balancer that forwards TCP, it needs the PROXY protocol instead, and "
                "`shoal web update --proxy-protocol on`"
            )
        return Forbidden(f"your address {address} is not on the dashboard's allow list: {remedy}")

    def _check_ready(self, visit: DomainVisit) -> None:
        hostname = visit.domain.hostname
        if self._config.domain is None or self._config.domain.id != visit.domain.id:
            raise Unavailable(f"this manager no longer serves the dashboard at {hostname}: connect again")
        if not self._config.key_and_chain:
            raise Unavailable(
                f"the certificate for {hostname} has not been issued yet: try again in a minute, or run "
                "`shoal cluster dashboard status` on a manager"
            )


async def add_domain_headers(request: web.Request, response: web.StreamResponse) -> None:
    """Add the headers of every response at the domain, including errors."""
    if find_domain_visit(request) is None:
        return
    response.headers.update(dashboard.SECURITY_HEADERS)
    response.headers["Strict-Transport-Security"] = HSTS
    if _is_service_worker_script(request):  # an earlier owner of the hostname left it, and it could read tokens
        response.headers["Clear-Site-Data"] = '"storage"'


def _has_domain_as_host(request: web.Request, visit: DomainVisit) -> bool:
    name = request.headers.get("Host", "").partition(":")[0]
    return name.lower().removesuffix(".") == visit.domain.hostname


def _is_service_worker_script(request: web.Request) -> bool:
    return request.headers.get("Service-Worker") == "script"


def _respond_to_probe() -> web.Response:
    return web.Response(status=204, headers={PROBE_SCHEME_HEADER: DASHBOARD_PROBE_SCHEME})


def _redirect_to_dashboard() -> web.Response:
    """The redirect is temporary, because browsers would remember a permanent one after a stack has taken over the hostname."""
    return web.Response(status=302, headers={"Location": f"{dashboard.PREFIX}/"})
