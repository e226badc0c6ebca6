"""Which backend of HAProxy's configuration an address has. HAProxy takes new names, servers and certificates at any time, but no new
backends: so there are spare ones, for addresses without settings of their own. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from common.model import WebRoute
from worker.web.sites import ServicePool, Site

MIN_SPARE_BACKENDS = 32
_SPARE_NAME_PATTERN = re.compile(r"spare\.(\d+)")
DEFAULT_SITE = Site("any", (ServicePool("", WebRoute()),))


def has_default_settings(address: WebRoute) -> bool:
    """Whether any backend without settings fits."""
    return (
        replace(address, host="", path="", port=0, certificate="", exact=False, weight=0, also=[])
        == DEFAULT_SITE.address
    )


class BackendAllocator:
    """Addresses keep theirs for as long as they are there, and no spare one is given twice: in former processes it still has its tasks."""

    def __init__(self, known: Mapping[str, str]) -> None:
        """`known`: those that HAProxy has by now, by address. Without any, addresses get some of their own names."""
        self._backend_by_route = {**known}
        self._next_spare = 1 + max(
            (int(found[1]) for found in map(_SPARE_NAME_PATTERN.fullmatch, known.values()) if found), default=-1
        )

    def assign(self, sites: Iterable[Site], *, forget: bool = True) -> tuple[Site, ...]:
        """The sites with their backends' names. `forget`: addresses that are not among them are gone."""
        first = not self._backend_by_route
        found = {
            site.address.host_path: self._backend_by_route.get(site.address.host_path)
            or self._allocate_name(site, first)
            for site in sites
        }
        self._backend_by_route = found if forget else {**self._backend_by_route, **found}
        return tuple(Site(found[site.address.host_path], site.pools) for site in sites)

    def _allocate_name(self, site: Site, first: bool) -> str:
        if first:
            return site.name
        self._next_spare += 1
        return _spare_name(self._next_spare - 1)

    def spare_sites(self) -> tuple[Site, ...]:
        """As many as there are addresses now."""
        count = max(MIN_SPARE_BACKENDS, len(self._backend_by_route))
        return tuple(Site(_spare_name(self._next_spare + number), DEFAULT_SITE.pools) for number in range(count))


def _spare_name(number: int) -> str:
    return f"spare.{number}"
