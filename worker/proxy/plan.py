"""Defines the inputs of the proxy's configuration. Tasks are excluded, because they change without a reload."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from functools import cached_property

import msgspec

from common.limits import MAX_ERROR_PAGE_SIZE
from common.model import Certificate, WebRoute
from common.protocol.wire import WebSettings
from worker.proxy.sites import ProxySite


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
    * `http_sockets` and `tls_sockets` are the numbers of listening sockets.
    * `uncertified` are the hostnames for which no certificate could be created.
    """

    sites: tuple[ProxySite, ...]
    servers: dict[str, list[str]] = {}
    spare: tuple[ProxySite, ...] = ()
    sources: tuple[str, ...] = ()
    settings: WebSettings = WebSettings()
    http_sockets: int = 0
    tls_sockets: int = 0
    access_log: bool = False
    uncertified: frozenset[str] = frozenset()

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
                (secrets.get(route.basic_auth_secret, b""), *map(str.encode, route.users))
            )
            for route in routes
            if (route.basic_auth_secret in secrets if route.basic_auth_secret else route.users)
        }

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


def is_localhost_only(sites: tuple[ProxySite, ...]) -> bool:
    hosts = {host for site in sites for host in (site.route.host, *site.route.redirect_from)}
    return all(host == "localhost" or host.endswith(".localhost") for host in hosts)
