"""The cluster's networks (overlay): create, list, inspect, remove. Those of one node are its worker's."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from aiohttp import web
from msgspec import UNSET
from msgspec.structs import replace

from common import http
from common.errors import Conflict, Forbidden
from common.filters import Filters
from common.ids import object_id
from common.model import Network, NetworkInspect, NetworkSpec, Node, Service, Task
from common.model.network import PeerInfo
from common.moments import date
from common.networkfilters import FILTERS, PRUNE_FILTERS, is_wanted
from common.wire import Backend, ServiceEndpoint
from manager.allocator import networks as allocation
from manager.allocator.addresses import Addresses
from manager.api.context import Endpoints
from manager.dispatcher import endpoints
from manager.dispatcher.peers import data_path
from manager.state.bootstrap import predefined
from manager.state.lookup import find
from manager.store.base import Change, Delete, Put, View
from manager.validation.confinement import check_name
from manager.validation.network import check_network
from manager.validation.use import check_network_unused, guests, is_network_unused


class Networks(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/networks", self.list),
            web.post("/networks/create", self.create),
            web.post("/networks/prune", self.prune),
            web.get("/networks/{id}", self.inspect),
            web.delete("/networks/{id}", self.remove),
        ]

    async def list(self, request: web.Request) -> web.Response:
        filters = Filters.parse(request.query.get("filters"), FILTERS)
        view = self._context.view
        listed = ((inspected(n), _tasks_or_guests(view, n)) for n in view.all(Network) if not predefined(n))
        return http.answer([shown for shown, used in listed if is_wanted(shown, filters, used=used)])

    async def inspect(self, request: web.Request) -> web.Response:
        view = self._context.view
        network = find(view, Network, request.match_info["id"])
        status = Addresses(view, network).status()
        shown = replace(inspected(network), peers=_peers(view, network) or UNSET, status=status)
        if http.flag(request, "verbose"):
            shown = replace(shown, services=_services(view, network))
        return http.answer(shown)

    async def create(self, request: web.Request) -> web.Response:
        given = await http.body(request, NetworkSpec)
        id = object_id()

        def build(view: View) -> tuple[Sequence[Change], None]:
            check_name(view, Network, given.name)
            if view.find(Network, "name", given.name.lower()):
                raise Conflict(f"network with name {given.name} already exists", ("network", given.name))
            check_network(view, given)
            network = Network(id=id, spec=replace(given, scope="swarm"))
            # Allocated at once where it can be, so that the creator sees its subnet.
            return [Put(allocation.complete(view, network) or network)], None

        await self._context.transact(build)
        while await self._context.transact(lambda view: _apart(view, id)):
            pass
        return http.answer({"Id": id, "Warning": "; ".join(http.ignored(request))}, 201)

    async def remove(self, request: web.Request) -> web.Response:
        def build(view: View) -> tuple[Sequence[Change], None]:
            network = find(view, Network, request.match_info["id"])
            if predefined(network):
                raise Forbidden(f"{network.spec.name} is a pre-defined network and cannot be removed")
            check_network_unused(view, network)
            return [Delete(network)], None

        return await self._carry_out(build)

    async def prune(self, request: web.Request) -> web.Response:
        """Remove the networks that nothing is on; the ingress network stays."""
        filters = Filters.parse(request.query.get("filters"), PRUNE_FILTERS)

        def build(view: View) -> tuple[Sequence[Change], list[str]]:
            gone = [n for n in view.all(Network) if n.spec.driver == "overlay" and _prunable(view, n, filters)]
            return [Delete(network) for network in gone], [network.spec.name for network in gone]

        return http.answer({"NetworksDeleted": await self._context.transact(build)})


def _apart(view: View, id: str) -> tuple[Sequence[Change], bool]:
    """A network that was made at the same moment, through any manager, may have been given the same: the later one takes another."""
    network = view.get(Network, id)
    if network is None or not allocation.collides(view, network):
        return (), False
    moved = allocation.complete(view, network)
    return ([Put(moved)], True) if moved and moved.ipam != network.ipam else ((), False)


def inspected(network: Network) -> NetworkInspect:
    """A network in the shape of GET /networks/{id}."""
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


def _prunable(view: View, network: Network, filters: Filters) -> bool:
    limits = map(date, filters.values("until"))
    return (
        not network.spec.ingress
        and is_network_unused(view, network)
        and filters.labels(network.spec.labels)
        and all(network.created_at < limit for limit in limits)
    )


def _tasks_or_guests(view: View, network: Network) -> bool:
    return bool(view.find(Task, "network", network.id) or [*guests(view, network)])


def _peers(view: View, network: Network) -> list[PeerInfo]:
    """The nodes that have containers, or an address of their own, on the network."""
    tasks = (task.node_id for task in view.find(Task, "network", network.id) if not task.status.state.terminal)
    guests = (node.id for node in view.find(Node, "network", network.id))
    nodes = (view.get(Node, id) for id in dict.fromkeys((*tasks, *guests)))
    return [PeerInfo(name=node.description.hostname, ip=data_path(node)) for node in nodes if node]


def _services(view: View, network: Network) -> dict[str, Any]:
    """By service name, with their tasks, in the shapes of `docker network inspect --verbose`."""
    found = (
        endpoints.endpoint(view, endpoints.key(s.id, network.id)) for s in view.find(Service, "network", network.id)
    )
    return {endpoint.service_name: _service(view, endpoint) for endpoint in found if endpoint}


def _service(view: View, endpoint: ServiceEndpoint) -> dict[str, Any]:
    return {
        "VIP": endpoint.vip,
        "Ports": [f"Target: {port.target_port}, Publish: {port.published_port}" for port in endpoint.ports],
        "LocalLBIndex": 0,
        "Tasks": [_task(view, backend) for backend in endpoint.backends if backend.ready],
    }


def _task(view: View, backend: Backend) -> dict[str, Any]:
    node = view.get(Node, backend.node_id)
    info = {"Host IP": data_path(node)} if node else {}
    return {"Name": backend.container_name, "EndpointID": "", "EndpointIP": backend.address, "Info": info}
