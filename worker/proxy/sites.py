"""Groups service endpoints into sites, one per route, and computes the tasks and weights of each. It performs no I/O."""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping

import msgspec

from common.model import WebRoute
from common.protocol.wire import Backend, ServiceEndpoint
from common.web.service_routes import normalize_routes
from worker.proxy import quoting

MAX_WEIGHT = 256  # HAProxy's limit for one server
TaskWeights = dict[tuple[str, str], dict[str, int]]  # by site and service: "10.0.0.5:80" → weight


class ServicePool(msgspec.Struct, frozen=True):
    """Represents one service on a route, with that service's route settings. `wakes` means that a request scales it up from zero."""

    service: str  # service ID
    address: WebRoute
    wakes: bool = False


class Site(msgspec.Struct, frozen=True):
    """Represents one route (a host and path) and the services that share it.

    The settings of the first of `pools` apply. `name` is the HAProxy backend's name.
    """

    name: str
    pools: tuple[ServicePool, ...]

    @property
    def address(self) -> WebRoute:
        return self.pools[0].address

    @property
    def wakes(self) -> bool:
        return any(pool.wakes for pool in self.pools)


def build_sites(endpoints: Iterable[ServiceEndpoint]) -> tuple[Site, ...]:
    """Group routes into sites.

    Services share a route only if all of them set a weight; otherwise the first one without a weight gets it.
    """
    found: defaultdict[str, list[ServicePool]] = defaultdict(list)
    for endpoint in sorted(endpoints, key=lambda endpoint: endpoint.service_id):
        for address in normalize_routes(endpoint.web):  # an older manager sends hostnames as they were typed
            found[address.host_path].append(ServicePool(endpoint.service_id, address, endpoint.wakes))
    return tuple(Site(_backend_name(at), _select_pools(found[at])) for at in sorted(found))


def _select_pools(pools: list[ServicePool]) -> tuple[ServicePool, ...]:
    if all(pool.address.weight for pool in pools):
        return tuple(sorted(pools, key=lambda pool: -pool.address.weight))
    return (next(pool for pool in pools if not pool.address.weight),)


def _backend_name(at: str) -> str:
    host, slash, path = at.partition("/")
    if not slash:
        return quoting.sanitize_name(host)
    return quoting.sanitize_name(f"{host}_{path}"[:100]) + f"_{hashlib.sha256(at.encode()).hexdigest()[:8]}"


def compute_task_weights(
    sites: Iterable[Site], endpoints: Iterable[ServiceEndpoint], reaches: Callable[[str], bool] = lambda address: True
) -> TaskWeights:
    """Return the weight of each ready task for which `reaches` is true, by site and service."""
    known = {endpoint.service_id: endpoint.backends for endpoint in endpoints if endpoint.web}
    found: TaskWeights = {}
    for site in sites:
        places = {pool.service: [*_task_addresses(pool.address, known[pool.service], reaches)] for pool in site.pools}
        weights = _per_task_weights({pool.service: pool.address.weight for pool in site.pools}, places)
        for service, there in places.items():
            found[site.name, service] = dict.fromkeys(there, weights[service])
    return found


def _task_addresses(address: WebRoute, backends: Iterable[Backend], reaches: Callable[[str], bool]) -> Iterator[str]:
    for backend in backends:
        port = address.port or backend.web_port
        ip = next((one for one in (backend.address, backend.address6) if one and reaches(one)), "")
        if backend.ready and port and ip:
            yield f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"


def _per_task_weights(wanted: Mapping[str, int], places: Mapping[str, list[str]]) -> dict[str, int]:
    """Return each service's per-task weight, so that its tasks together receive the service's share of traffic."""
    if len(places) == 1:
        return dict.fromkeys(places, 1)
    shares = {service: wanted[service] / max(1, len(there)) for service, there in places.items()}
    most = max(shares[service] for service in places if places[service] or not any(places.values()))
    return {service: max(1, min(MAX_WEIGHT, round(MAX_WEIGHT * share / most))) for service, share in shares.items()}
