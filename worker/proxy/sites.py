"""Groups service endpoints into sites, one per route, and computes the tasks and weights of each. It performs no I/O."""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping

import msgspec

from common.model import WebRoute
from common.model.web import TLS_PASSTHROUGH
from common.protocol.wire import ServiceEndpoint
from common.text.addresses import join_host_port
from common.web.service_routes import normalize_routes
from worker.proxy import quoting

MAX_WEIGHT = 256  # HAProxy's limit for one server
TaskWeights = dict[tuple[str, str], dict[str, int]]  # by site and service: "10.0.0.5:80" → weight


class ServiceBackendPool(msgspec.Struct, frozen=True):
    """Represents one service on a route, with that service's route settings."""

    service_id: str
    route: WebRoute


class ProxySite(msgspec.Struct, frozen=True):
    """Represents one route (a host and path) as the HAProxy backend `name`. It uses the first pool's route settings."""

    name: str
    pools: tuple[ServiceBackendPool, ...]

    @property
    def route(self) -> WebRoute:
        return self.pools[0].route


def build_proxy_sites(endpoints: Iterable[ServiceEndpoint]) -> tuple[ProxySite, ...]:
    """Group routes into sites. Services share a route only if all set a weight; otherwise a closed or the first unweighted one wins."""
    pools: defaultdict[str, list[ServiceBackendPool]] = defaultdict(list)
    for endpoint in sorted(endpoints, key=lambda endpoint: endpoint.service_id):
        for route in normalize_routes(endpoint.web):  # an invalid hostname would corrupt HAProxy's map files
            pools[route.host_path].append(ServiceBackendPool(endpoint.service_id, route))
    return tuple(ProxySite(_backend_name(key), _select_pools(pools[key])) for key in sorted(pools))


def _select_pools(pools: list[ServiceBackendPool]) -> tuple[ServiceBackendPool, ...]:
    if all(pool.route.weight for pool in pools):
        return tuple(sorted(pools, key=lambda pool: -pool.route.weight))
    return (max((pool for pool in pools if not pool.route.weight), key=lambda pool: pool.route.maintenance),)


def _backend_name(host_path: str) -> str:
    host, slash, path = host_path.partition("/")
    if not slash:
        return quoting.unique_host_name(host)
    return quoting.sanitize_name(f"{host}_{path}"[:100]) + f"_{hashlib.sha256(host_path.encode()).hexdigest()[:8]}"


def find_held_sites(sites: Iterable[ProxySite], endpoints: Iterable[ServiceEndpoint]) -> frozenset[str]:
    """Return the names of the sites in which a request that finds no task waits for one, because one is about to start."""
    services = {e.service_id for e in endpoints if e.scales_from_zero or e.awaits_replacement}
    return frozenset(site.name for site in sites if any(pool.service_id in services for pool in site.pools))


def find_preferred_addresses(sites: Iterable[ProxySite], endpoints: Iterable[ServiceEndpoint]) -> dict[str, set[str]]:
    """Return the addresses of each site's preferred task. Services that share a site keep their weights instead."""
    addresses = {
        endpoint.service_id: {backend.address, backend.address6}
        for endpoint in endpoints
        for backend in endpoint.backends
        if backend.preferred
    }
    services = {site.name: site.pools[0].service_id for site in sites if len(site.pools) == 1}
    return {site: addresses[service] for site, service in services.items() if service in addresses}


def compute_task_weights(
    sites: Iterable[ProxySite],
    endpoints: Iterable[ServiceEndpoint],
    can_reach: Callable[[str], bool] = lambda address: True,
) -> TaskWeights:
    """Return the weight of each ready task for which `can_reach` is true, by site and service. A held route has none."""
    routed = {each.service_id: each for each in endpoints if each.web}
    result: TaskWeights = {}
    for site in sites:
        targets = {
            pool.service_id: [*_task_addresses(pool.route, routed[pool.service_id], can_reach)] for pool in site.pools
        }
        weights = _per_task_weights({pool.service_id: pool.route.weight for pool in site.pools}, targets)
        for service, addresses in targets.items():
            result[site.name, service] = dict.fromkeys(addresses, weights[service])
    return result


def _task_addresses(route: WebRoute, endpoint: ServiceEndpoint, can_reach: Callable[[str], bool]) -> Iterator[str]:
    if endpoint.awaits_replacement and route.tls != TLS_PASSTHROUGH:  # only HTTP requests can be held
        return
    for backend in endpoint.backends:
        overrides = backend.target_ports.routes if backend.target_ports else {}
        port = overrides.get(route.host_path, route.port) or backend.web_port
        ip = next((addr for addr in (backend.address, backend.address6) if addr and can_reach(addr)), "")
        if backend.ready and port and ip:
            yield join_host_port(ip, port)


def _per_task_weights(weights: Mapping[str, int], targets: Mapping[str, list[str]]) -> dict[str, int]:
    """Return each service's per-task weight, so that its tasks together receive the service's share of traffic."""
    if len(targets) == 1:
        return dict.fromkeys(targets, 1)
    shares = {service: weights[service] / max(1, len(addresses)) for service, addresses in targets.items()}
    largest = max(shares[service] for service in targets if targets[service] or not any(targets.values()))
    return {service: max(1, min(MAX_WEIGHT, round(MAX_WEIGHT * share / largest))) for service, share in shares.items()}
