"""Overlay network endpoints. Node-local networks are handled by the worker."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from aiohttp import web
from msgspec import UNSET
from msgspec.structs import replace

from common.api import http
from common.api.filters import QueryFilters
from common.api.network_filters import NETWORK_FILTERS, PRUNE_FILTERS, matches_network_filters
from common.api.timestamps import parse_datetime
from common.errors import Conflict, Forbidden
from common.ids import random_object_id
from common.model import Network, NetworkInspect, NetworkSpec, Node, PreviewGroup, Service, Task
from common.model.network import PeerInfo
from common.protocol.wire import Backend, ServiceEndpoint
from manager.api.base import Endpoints
from manager.dispatcher import endpoints
from manager.dispatcher.peers import data_path_address
from manager.scheduling.allocator import networks as allocation
from manager.scheduling.allocator.addresses import count_addresses
from manager.state.bootstrap import is_predefined_network
from manager.state.lookup import require_object
from manager.state.network_defaults import cluster_settings, with_network_defaults
from manager.state.references import find_references
from manager.state.scoped_view import is_listed_by_group
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.validation.confinement import check_stack_prefix
from manager.validation.in_use import check_network_unused
from manager.validation.network import check_network


class NetworksApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/networks", self.list),
            web.post("/networks/create", self.create),
            web.post("/networks/prune", self.prune),
            web.get("/networks/{id}", self.inspect),
            web.delete("/networks/{id}", self.remove),
        ]

    async def list(self, request: web.Request) -> web.Response:
        filters = QueryFilters.parse(request.query.get("filters"), NETWORK_FILTERS)
        view = self._context.view
        listed = (
            (inspect_network(n), _has_containers(view, n)) for n in view.all(Network) if not is_predefined_network(n)
        )
        return http.json_response([info for info, used in listed if matches_network_filters(info, filters, used=used)])

    async def inspect(self, request: web.Request) -> web.Response:
        view = self._context.view
        network = require_object(view, Network, request.match_info["id"])
        status = count_addresses(view, network)
        info = replace(inspect_network(network), peers=_peer_nodes(view, network) or UNSET, status=status)
        if http.query_bool(request, "verbose"):
            info = replace(info, services=_services_json(view, network))
        return http.json_response(info)

    async def create(self, request: web.Request) -> web.Response:
        spec = await http.read_json(request, NetworkSpec)
        id = random_object_id()

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            check_stack_prefix(view, Network, spec.name)
            if view.find(Network, "name", spec.name):
                raise Conflict(f"network with name {spec.name} already exists", ("network", spec.name))
            stored = with_network_defaults(cluster_settings(view), replace(spec, scope="swarm"))
            check_network(view, stored)
            network = Network(id=id, spec=stored)
            # Allocate immediately if possible, so that the client sees the subnet.
            return [PutObject(allocation.allocate_network(view, network) or network)], None

        await self._context.transact(build)
        while await self._context.transact(lambda view: _resolve_collision(view, id)):
            pass
        return http.json_response({"Id": id, "Warning": "; ".join(http.unknown_field_warnings(request))}, 201)

    async def remove(self, request: web.Request) -> web.Response:
        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            network = require_object(view, Network, request.match_info["id"])
            if is_predefined_network(network):
                raise Forbidden(f"{network.spec.name} is a pre-defined network and cannot be removed")
            check_network_unused(view, network)
            return [DeleteObject(network)], None

        return await self._commit_and_respond(build)

    async def prune(self, request: web.Request) -> web.Response:
        """Remove unused networks, except for the ingress network and those that preview groups list."""
        filters = QueryFilters.parse(request.query.get("filters"), PRUNE_FILTERS)

        def build(view: StoreView) -> tuple[Sequence[Change], list[str]]:
            pruned = [n for n in view.all(Network) if n.spec.driver == "overlay" and _is_prunable(view, n, filters)]
            return [DeleteObject(network) for network in pruned], [network.spec.name for network in pruned]

        return http.json_response({"NetworksDeleted": await self._context.transact(build)})


def _resolve_collision(view: StoreView, id: str) -> tuple[Sequence[Change], bool]:
    """Reallocate a network whose subnet collides with that of a concurrently created network. The later network moves."""
    network = view.get(Network, id)
    if network is None or not allocation.has_subnet_collision(view, network):
        return (), False
    moved = allocation.allocate_network(view, network)
    return ([PutObject(moved)], True) if moved and moved.ipam != network.ipam else ((), False)


def inspect_network(network: Network) -> NetworkInspect:
    spec = network.spec
    options = dict(spec.options)
    if network.vni:
        options[allocation.VNI_OPTION] = str(network.vni)
    return NetworkInspect(
        name=spec.name,
        id=network.id,
        created=network.created_at,
        scope="swarm",
        driver=spec.driver,
        enable_ipv4=spec.enable_ipv4 is not False,
        enable_ipv6=bool(spec.enable_ipv6),
        ipam=network.ipam,
        internal=spec.internal,
        attachable=spec.attachable,
        ingress=spec.ingress,
        options=options,
        labels=spec.labels,
    )


def _is_prunable(view: StoreView, network: Network, filters: QueryFilters) -> bool:
    if any(is_listed_by_group(network, group) for group in view.all(PreviewGroup)):
        return False
    cutoffs = map(parse_datetime, filters.values("until"))
    return (
        not network.spec.ingress
        and not find_references(view, "network", network.id)
        and filters.matches_labels(network.spec.labels)
        and all(network.created_at < cutoff for cutoff in cutoffs)
    )


def _has_containers(view: StoreView, network: Network) -> bool:
    references = find_references(view, "network", network.id)
    return bool(view.find(Task, "network", network.id)) or any(reference.container_id for reference in references)


def _peer_nodes(view: StoreView, network: Network) -> list[PeerInfo]:
    """Return the nodes that have containers or a node address on the network."""
    tasks = (task.node_id for task in view.find(Task, "network", network.id) if not task.status.state.terminal)
    attached = (node.id for node in view.find(Node, "network", network.id))
    nodes = (view.get(Node, id) for id in dict.fromkeys((*tasks, *attached)))
    return [PeerInfo(name=node.description.hostname, ip=data_path_address(node)) for node in nodes if node]


def _services_json(view: StoreView, network: Network) -> dict[str, Any]:
    """Return the network's services and their tasks by service name, as in `docker network inspect --verbose`."""
    built = (
        endpoints.build_service_endpoint(view, endpoints.endpoint_id(s.id, network.id))
        for s in view.find(Service, "network", network.id)
    )
    return {endpoint.service_name: _service_json(view, endpoint) for endpoint in built if endpoint}


def _service_json(view: StoreView, endpoint: ServiceEndpoint) -> dict[str, Any]:
    return {
        "VIP": endpoint.vip,
        "Ports": [f"Target: {port.target_port}, Publish: {port.published_port}" for port in endpoint.ports],
        "LocalLBIndex": 0,
        "Tasks": [_task_json(view, backend) for backend in endpoint.backends if backend.ready],
    }


def _task_json(view: StoreView, backend: Backend) -> dict[str, Any]:
    node = view.get(Node, backend.node_id)
    info = {"Host IP": data_path_address(node)} if node else {}
    return {"Name": backend.container_name, "EndpointID": "", "EndpointIP": backend.address, "Info": info}
