"""Probes each listed hostname before its first order and while its orders fail, and stores what is wrong with its DNS.

The result selects the queue of the name's order (listed_orders.py), and is the reason that the application shows to its customer.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator
from datetime import timedelta

from msgspec.structs import replace

from common.model import Service, WebCertificate
from common.web.hostname_lists import find_listing_route
from manager.controllers.certificates.persistence import update_certificate
from manager.controllers.certificates.reachability import PROBE_INTERVAL, FailingHostnameProber, ReachabilityProbe
from manager.state.web.listed_hostnames import find_listed_certificate, find_served_entry
from manager.store.base import PutObject, Store, StoreView
from manager.validation.node_policy import is_development_cluster
from manager.web_probe import HostnameReachability

MAX_CONCURRENT_PROBES = 100
MAX_CONCURRENT_REPEATS = 50  # the other slots stay free for new names
NEGLECTED_AFTER = timedelta(days=1)
NEGLECTED_PROBE_INTERVAL = 300.0  # seconds


class ListedHostnameProber(FailingHostnameProber):
    name = "listed hostname probes"
    max_concurrent = MAX_CONCURRENT_PROBES

    def __init__(self, store: Store, probe: ReachabilityProbe) -> None:
        super().__init__(store, probe)
        self._repeats = 0
        self._route_probes: dict[str, tuple[float, frozenset[str]]] = {}  # by hostname: expiry and silent addresses

    def _needs_probes(self, certificate: WebCertificate) -> bool:
        listing = certificate.listing
        if listing is None or listing.unused_since:
            return False
        return bool(certificate.error or listing.dns_problem or not (listing.is_probed or certificate.chain))

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        certificate = view.get(WebCertificate, key)
        if certificate is None or certificate.listing is None or not certificate.listing.is_probed:
            return await super().sync(key)
        if self._repeats >= MAX_CONCURRENT_REPEATS:
            return random.uniform(1, PROBE_INTERVAL)

        self._repeats += 1
        try:
            delay = await super().sync(key)
        finally:
            self._repeats -= 1
        is_neglected = view.now - certificate.created_at > NEGLECTED_AFTER
        return max(delay, NEGLECTED_PROBE_INTERVAL) if delay and is_neglected else delay

    async def _probe_hostname(self, view: StoreView, name: str) -> HostnameReachability:
        result = await self._probe(view, name)
        problem = result.problem
        if result.silent_addresses and not await self._is_behind_nat(name, result.silent_addresses):
            problem = f"resolves to {min(result.silent_addresses)}, where port 80 does not respond"

        if certificate := find_listed_certificate(self._store.view(), name):
            if _was_fixed(certificate, problem) and not self._has_probed(certificate.id):
                await self._retry_early(certificate.id, was_fixed=True)  # the previous leader saw the problem
            await update_certificate(self._store, certificate.id, lambda current: _record_probe(current, problem))
        return result

    def _has_probed(self, certificate_id: str) -> bool:
        history = self._histories.get(certificate_id)
        return bool(history and history.results)

    async def _is_behind_nat(self, name: str, silent_addresses: frozenset[str]) -> bool:
        """Return whether these are the addresses of the route's own hostname, which the leader cannot reach either."""
        view = self._store.view()
        entry = find_served_entry(view, name)
        service = view.get(Service, entry.service_id) if entry else None
        route = find_listing_route(service.spec) if service else None
        if route is None or is_development_cluster(view):  # there, the route's hostname leads to production
            return False

        now = asyncio.get_running_loop().time()
        if route.host not in self._route_probes or self._route_probes[route.host][0] < now:
            result = await self._probe(view, route.host.replace("*", "shoal"))
            self._route_probes[route.host] = (now + PROBE_INTERVAL, result.silent_addresses)
        return silent_addresses <= self._route_probes[route.host][1]


def _was_fixed(certificate: WebCertificate, problem: str) -> bool:
    return bool(certificate.listing and certificate.listing.dns_problem) and not problem


def _record_probe(certificate: WebCertificate, problem: str) -> Iterator[PutObject]:
    if certificate.chain and not certificate.error:
        problem = ""  # the CA has validated the name in the meantime
    listing = certificate.listing
    if listing and (listing.is_probed, listing.dns_problem) != (True, problem):
        yield PutObject(replace(certificate, listing=replace(listing, is_probed=True, dns_problem=problem)))
