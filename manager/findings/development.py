"""Gives notices for production's settings that a development node cannot meet, so that one compose file can serve both."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Service, VolumePlacement, WebRoute
from common.protocol.checkup import WARNING
from common.web.idn import display_hostname
from common.web.service_routes import explicit_web_routes
from manager.findings.finding import Finding, Kind
from manager.findings.route_problems import list_deferred_hostnames
from manager.state.lookup import stack_name_of
from manager.store.base import StoreView
from manager.validation.node_policy import is_development_cluster
from manager.web_dns import HostnameChecker


def development_notices(
    view: StoreView, services: Iterable[Service], placements: Iterable[VolumePlacement], hostnames: HostnameChecker
) -> Iterator[Finding]:
    if not is_development_cluster(view):
        return

    for placement in placements:
        if placement.spec.copies:
            name = placement.spec.name
            text = f"volume {name} has no replicas, because a development node has no other nodes"
            yield Finding(Kind.REPLICAS, WARNING, name, text, "")

    for service in services:
        routes = [] if service.stopped else explicit_web_routes(service.spec)
        notices = dict(notice for route in routes for notice in route_notices(view, route, hostnames))
        for text, remedy in notices.items():
            yield Finding(Kind.DNS, WARNING, service.spec.name, text, remedy, stack_name_of(service))


def route_notices(view: StoreView, route: WebRoute, hostnames: HostnameChecker) -> Iterator[tuple[str, str]]:
    """Yield a text and a remedy for each of the route's hostnames that does not reach a development node."""
    if not is_development_cluster(view):
        return

    deferred = list_deferred_hostnames(view, route)
    for host in deferred:
        text = f"{display_hostname(host)} does not reach this development node, so no certificate is ordered for it"
        yield text, f"if it does from the internet, run `shoal web renew {host}`"
    if not deferred:
        for text, problem in hostnames.problems_for(route).items():
            yield text, problem.hint
