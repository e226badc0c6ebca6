"""Serves the network endpoints, for both this node's local networks and the cluster networks that the manager owns.

Connect and disconnect are delegated to worker/engine, so that they also apply to stopped containers.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec import UNSET

from common.api.filters import QueryFilters
from common.api.http import empty_response, json_response, read_json, unknown_field_warnings
from common.api.network_filters import BUILTIN_NETWORKS, NETWORK_FILTERS, PRUNE_FILTERS, matches_network_filters
from common.api.timestamps import parse_datetime
from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Forbidden, NotFound, Unavailable
from common.model import NetworkInspect, NetworkSpec
from common.model.base import EngineSpec
from common.model.container import EndpointSettings
from common.protocol.attachment_api import (
    NETWORK_LOOKUP_PATH,
    NetworkLookupRequest,
    NetworkLookupResponse,
    not_attachable_error,
)
from worker.api.access.deploy_access import visible_service_ids
from worker.api.access.preview_access import PreviewAccess
from worker.api.cluster.cluster import forward_to_manager
from worker.api.versions.negotiation import api_version_of_request
from worker.engine.container.container import SERVICE_LABEL
from worker.engine.containers import ContainerManager
from worker.membership.manager_api import LocalManagerClient
from worker.network.assembly.networks import LocalNetworkManager


class NetworkConnectRequest(EngineSpec, frozen=True, kw_only=True):
    container: str
    endpoint_config: EndpointSettings | None = None


class _PruneResponse(EngineSpec, frozen=True, kw_only=True):
    networks_deleted: list[str]


class NetworkDisconnectRequest(EngineSpec, frozen=True, kw_only=True):
    container: str
    force: bool = False


@dataclass(eq=False)
class NetworkEndpoints:
    networks: LocalNetworkManager
    containers: ContainerManager
    manager: LocalManagerClient
    previews: PreviewAccess

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/networks", self._list),
            web.get("/networks/", self._list),
            web.post("/networks/create", self._create),
            web.post("/networks/prune", self._prune),
            web.get("/networks/{id}", self._inspect),
            web.delete("/networks/{id}", self._remove),
            web.post("/networks/{id}/connect", self._connect),
            web.post("/networks/{id}/disconnect", self._disconnect),
        ]

    async def _list(self, request: web.Request) -> web.Response:
        text = request.query.get("filters", "")
        filters = QueryFilters.parse(text, NETWORK_FILTERS)
        local = () if _is_confined() else self.networks.list()
        listed = [
            network for network in local if network.scope == "local" and matches_network_filters(network, filters)
        ]
        cluster = await self.manager.get("/networks", None, **({"filters": text} if text else {}))
        if cluster is None and not _is_confined():  # no manager: as in Docker, list cluster networks in local use
            listed += [
                network
                for network in self.networks.list()
                if _is_used_cluster_network(network) and matches_network_filters(network, filters)
            ]
        return json_response(
            [*(msgspec.structs.replace(network, containers={}, status=UNSET) for network in listed), *(cluster or ())]
        )

    async def _inspect(self, request: web.Request) -> web.Response:
        reference, scope = request.match_info["id"], request.query.get("scope", "")
        local = None if _is_confined() else self._find_local(reference)
        if local is not None and scope in ("", local.scope):
            return json_response(local)
        if scope not in ("", "swarm"):
            raise _not_found(reference)
        path = f"/networks/{quote(reference, safe='')}"
        cluster: dict[str, Any] | None = await self.manager.get(path, None, verbose=request.query.get("verbose", ""))
        if cluster is None:
            return json_response(self._inspect_used_cluster_network(reference))
        network = self._with_containers(cluster)
        return json_response(await self._filter_visible_containers(network) if _is_confined() else network)

    def _inspect_used_cluster_network(self, reference: str) -> NetworkInspect:
        """Inspect a cluster network without a manager. Raises NotFound if no local container is attached to it."""
        network = self.networks.inspect(reference)
        if _is_confined() or not _is_used_cluster_network(network):
            raise _not_found(reference)
        return network

    def _find_local(self, reference: str) -> NetworkInspect | None:
        """Return the node-local network with this name or id, or None if it is missing or a cluster network."""
        try:
            network = self.networks.inspect(reference)
        except NotFound:
            return None
        return network if network.scope == "local" else None

    def _with_containers(self, cluster: dict[str, Any]) -> dict[str, Any]:
        local = next((network for network in self.networks.list() if network.id == cluster["Id"]), None)
        return {**cluster, "Containers": local.containers} if local is not None else cluster

    async def _filter_visible_containers(self, network: dict[str, Any]) -> dict[str, Any]:
        """Hide other users' containers on a network that stacks share."""
        services = await visible_service_ids(self.manager.get)
        visible = {
            container.id for container in self.containers.list() if container.labels.get(SERVICE_LABEL) in services
        }
        attached = network.get("Containers") or {}
        return {**network, "Containers": {id: endpoint for id, endpoint in attached.items() if id in visible}}

    async def _create(self, request: web.Request) -> web.StreamResponse:
        spec = await read_json(request, NetworkSpec)
        await self.previews.check_compose_project(spec.labels)
        if spec.driver == "overlay" or spec.scope == "swarm":
            return await forward_to_manager(self.manager, request, "/networks/create")
        _check_local_network_allowed(spec.name)
        spec = msgspec.structs.replace(spec, driver=spec.driver or "bridge")  # Go clients send an empty driver
        # older Docker clients always sent this field
        if not spec.enable_ipv6 and api_version_of_request(request) < (1, 46):
            spec = msgspec.structs.replace(spec, enable_ipv6=None)
        network_id = await self.networks.create(spec)
        return json_response({"Id": network_id, "Warning": "; ".join(unknown_field_warnings(request))}, 201)

    async def _remove(self, request: web.Request) -> web.StreamResponse:
        reference = request.match_info["id"]
        if _is_confined() or self._find_local(reference) is None:
            return await forward_to_manager(self.manager, request, f"/networks/{quote(reference, safe='')}")
        await self.networks.remove(reference)
        return empty_response()

    async def _connect(self, request: web.Request) -> web.Response:
        body = await read_json(request, NetworkConnectRequest)
        name = await self._attachable_network_name(request.match_info["id"])
        await self.containers.connect_network(body.container, name, body.endpoint_config or EndpointSettings())
        return empty_response(200)

    async def _attachable_network_name(self, reference: str) -> str:
        """Return the name of an attachable network. Raises NotFound, or Forbidden if it is not attachable."""
        if (local := self._find_local(reference)) is not None:
            return local.name
        network = await self._find_network(reference)
        if not network.attachable:
            raise not_attachable_error(reference, network.name)
        return network.name

    async def _find_network(self, reference: str) -> NetworkLookupResponse:
        """Look up a network locally or on any manager. Raises NotFound and Unavailable."""
        try:
            local = self.networks.inspect(reference)
        except NotFound:
            return msgspec.json.decode(
                await self.manager.call_any("POST", NETWORK_LOOKUP_PATH, NetworkLookupRequest(network=reference)),
                type=NetworkLookupResponse,
            )
        return NetworkLookupResponse(name=local.name, attachable=local.attachable)

    async def _disconnect(self, request: web.Request) -> web.Response:
        body = await read_json(request, NetworkDisconnectRequest)
        reference = request.match_info["id"]
        name = (await self._find_network(reference)).name
        await self.containers.disconnect_network(body.container, name, force=body.force)
        return empty_response(200)

    async def _prune(self, request: web.Request) -> web.Response:
        text = request.query.get("filters", "")
        filters = QueryFilters.parse(text, PRUNE_FILTERS)
        in_use = {name for container in self.containers.list() for name in container.record.endpoints}
        removed = [network for network in self.networks.list() if _is_prunable(network, filters, in_use)]
        for network in removed:
            await self.networks.remove(network.id)
        cluster = await self._prune_cluster(text)
        return json_response({"NetworksDeleted": [*(network.name for network in removed), *cluster] or None})

    async def _prune_cluster(self, filters: str) -> Sequence[str]:
        """Prune cluster networks and return their names, or nothing if no manager responds."""
        try:
            response = await self.manager.call(
                "POST", "/networks/prune", wait=False, **({"filters": filters} if filters else {})
            )
        except Unavailable:
            return ()
        return msgspec.json.decode(response, type=_PruneResponse).networks_deleted


def _is_confined() -> bool:
    return caller.current_caller().role == DEPLOY


def _check_local_network_allowed(name: str) -> None:
    if _is_confined():
        raise Forbidden(f"role {DEPLOY} is not allowed to create node-local network {name}: use the overlay driver")


def _is_used_cluster_network(network: NetworkInspect) -> bool:
    return network.scope == "swarm" and bool(network.containers)


def _not_found(reference: str) -> NotFound:
    return NotFound(f"network {reference} not found", ("network", reference))


def _is_prunable(network: NetworkInspect, filters: QueryFilters, in_use: set[str]) -> bool:
    """Return whether a local network matches the filters and no container, running or stopped, uses it."""
    unused = network.scope == "local" and network.name not in BUILTIN_NETWORKS and not network.containers
    unused = unused and not {network.name, network.id} & in_use
    return unused and filters.matches_labels(network.labels) and _is_older_than(network, filters.values("until"))


def _is_older_than(network: NetworkInspect, limits: Sequence[str]) -> bool:
    return all(network.created < parse_datetime(text) for text in limits)
