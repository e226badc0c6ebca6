"""Assigns HAProxy backends to routes. It performs no I/O.

HAProxy can add hostnames, servers and certificates at run time, but not backends. The configuration therefore includes spare
backends for new routes that have no custom settings.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from common.model import WebRoute
from worker.proxy.sites import ProxySite, ServiceBackendPool

MIN_SPARE_BACKENDS = 32
_SPARE_NAME_PATTERN = re.compile(r"spare\.(\d+)")
DEFAULT_SITE = ProxySite("any", (ServiceBackendPool("", WebRoute()),))


def route_has_default_settings(route: WebRoute) -> bool:
    """Return whether the route has no custom settings and can therefore use a spare backend."""
    return (
        replace(
            route,
            host="",
            path="",
            port=0,
            certificate="",
            exact=False,
            string_prefix=False,
            weight=0,
            redirect_from=[],
            hostnames_from="",
        )
        == DEFAULT_SITE.route
    )


class HAProxyBackendAllocator:
    """Assigns each route a stable backend name. Spares are never reused: draining processes still list the old tasks."""

    def __init__(self, existing: Mapping[str, str]) -> None:
        """`existing` maps routes to their current backends. If it is empty, the first backends are named after their routes."""
        self._backend_by_route = {**existing}
        self._next_spare = 1 + max(
            (int(match[1]) for match in map(_SPARE_NAME_PATTERN.fullmatch, existing.values()) if match), default=-1
        )

    def assign(self, sites: Iterable[ProxySite], *, forget: bool = True) -> tuple[ProxySite, ...]:
        """Return the sites with their backend names. If `forget` is set, drop the assignments of all other routes."""
        first = not self._backend_by_route
        names = {
            site.route.host_path: self._backend_by_route.get(site.route.host_path) or self._allocate_name(site, first)
            for site in sites
        }
        self._backend_by_route = names if forget else {**self._backend_by_route, **names}
        return tuple(ProxySite(names[site.route.host_path], site.pools) for site in sites)

    def _allocate_name(self, site: ProxySite, first: bool) -> str:
        if first:
            return site.name
        self._next_spare += 1
        return _spare_name(self._next_spare - 1)

    def spare_sites(self) -> tuple[ProxySite, ...]:
        """Return one spare backend per current route, and at least `MIN_SPARE_BACKENDS`."""
        count = max(MIN_SPARE_BACKENDS, len(self._backend_by_route))
        return tuple(ProxySite(_spare_name(self._next_spare + number), DEFAULT_SITE.pools) for number in range(count))


def _spare_name(number: int) -> str:
    return f"spare.{number}"
