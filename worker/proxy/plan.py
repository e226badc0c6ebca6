"""Defines the inputs of the proxy's configuration. Tasks are excluded, because they change without a reload."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from functools import cached_property

import msgspec

from common.limits import MAX_ERROR_PAGE_SIZE, InputLimits
from common.model import Certificate, WebRoute
from common.model.web import ProxyListenConfig
from common.protocol.wire import WebSettings
from worker.proxy.secret_files import normalize_ca_bundle, parse_htpasswd
from worker.proxy.sites import ProxySite
from worker.proxy.version import FULL_SUPPORT_VERSION, HAProxyVersion


class ProxyInputs(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the proxy settings and certificates sent by the managers.

    `certificates` is keyed by secret ID, or by certificate ID for those that the cluster obtained.
    """

    settings: WebSettings = WebSettings()
    certificates: dict[str, Certificate] = {}


class ProxyConfigPlan(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """Holds everything needed to render the configuration.
    * `servers` lists the server slot names of each site (worker/proxy/slots.py).
    * `spare` holds the backends reserved for future routes.
    * `sources` are this host's source addresses for connections to tasks.
    * `http_sockets`, `tls_sockets` and `health_sockets` are the numbers of listening sockets.
    * `uncertified` are the hostnames for which no certificate could be created.
    * `max_header_size` is in bytes.
    """

    sites: tuple[ProxySite, ...]
    servers: dict[str, list[str]] = {}
    spare: tuple[ProxySite, ...] = ()
    sources: tuple[str, ...] = ()
    settings: WebSettings = WebSettings()
    http_sockets: int = 0
    tls_sockets: int = 0
    health_sockets: int = 0
    access_log: bool = False
    uncertified: frozenset[str] = frozenset()
    listen: ProxyListenConfig = ProxyListenConfig()
    max_header_size: int = InputLimits().web_headers << 10
    haproxy_version: HAProxyVersion = FULL_SUPPORT_VERSION

    @property
    def certified_hostnames(self) -> list[str]:
        return [host for host in tls_hostnames(self.sites) if host not in self.uncertified]

    @cached_property
    def pages(self) -> dict[str, bytes]:
        """Return the error pages by ID, except oversized ones: the largest page determines every connection's buffer size."""
        return {id: page for id, page in self.settings.pages.items() if len(page) <= MAX_ERROR_PAGE_SIZE}

    @property
    def http_sites(self) -> Iterator[ProxySite]:
        return (site for site in self.sites if site.route.tls != "passthrough")

    @cached_property
    def userlists(self) -> dict[str, bytes]:
        """Return the NAME:HASH lines of each user list by ID, combining users from secrets with those defined inline in routes."""
        secrets, routes = self.settings.accounts, (site.route for site in self.sites)
        return {
            basic_auth_userlist_id(route): b"\n".join(
                (*parse_htpasswd(secrets.get(route.basic_auth_secret, b"")), *map(str.encode, route.users))
            )
            for route in routes
            if (route.basic_auth_secret in secrets if route.basic_auth_secret else route.users)
        }

    @cached_property
    def client_cas(self) -> dict[str, bytes]:
        """Return the valid client CA bundles by secret ID."""
        return {id: pem for id, data in self.settings.client_cas.items() if (pem := normalize_ca_bundle(data))}

    @cached_property
    def client_ca_by_host(self) -> dict[str, str]:
        """Return the ID of each hostname's client CA. The handshake precedes the path, so the host's first route selects it."""
        routes = (site.route for site in reversed(self.sites) if site.route.tls in ("", "both"))
        return {route.host: route.client_ca for route in routes if route.client_ca in self.client_cas}

    def has_client_ca(self, host: str, secret_id: str) -> bool:
        """Return whether handshakes for the host verify clients against the certificates in this secret."""
        active = self.client_ca_by_host.get(host)
        return active is not None and self.client_cas[active] == self.client_cas.get(secret_id)

    @property
    def passthrough_sites(self) -> Iterator[ProxySite]:
        return (site for site in self.sites if site.route.tls == "passthrough")


def basic_auth_userlist_id(route: WebRoute) -> str:
    """Return the ID of the route's basic auth user list, or "" if it requires no authentication."""
    if not route.users:
        return route.basic_auth_secret
    return hashlib.sha256("\n".join((route.basic_auth_secret, *route.users)).encode()).hexdigest()[:16]


def tls_hostnames(sites: tuple[ProxySite, ...]) -> dict[str, WebRoute]:
    """Return the hostnames for which the proxy terminates TLS, each with the route that selects its certificate."""
    routes: dict[str, WebRoute] = {}
    for site in sites:
        if site.route.tls in ("", "both"):
            for host in (site.route.host, *site.route.redirect_from):
                if host not in routes or (site.route.certificate and not routes[host].certificate):
                    routes[host] = site.route
    return routes


def is_localhost_only(sites: tuple[ProxySite, ...], dashboard_hostname: str = "") -> bool:
    hosts = {host for site in sites for host in (site.route.host, *site.route.redirect_from)}
    if dashboard_hostname:
        hosts.add(dashboard_hostname)
    return all(host == "localhost" or host.endswith(".localhost") for host in hosts)
