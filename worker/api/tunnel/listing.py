"""Lists the task containers of all nodes (`GET /shoal/v1/containers`) and finds standalone containers by name or ID.

Standalone containers can be found only on nodes that run with `--managers-reach all`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web

from common.api.http import interrupt_on_disconnect, json_response, query_int
from common.errors import InvalidArgument, ShoalError
from common.net.tunnel_api import LOCATE_PATH, ContainerLocation, NodeLocation
from common.responses.nodes import ClusterContainersJson
from worker.api.tunnel.fan_out import list_nodes
from worker.api.tunnel.pool import NodeTunnelPool
from worker.membership.manager_api import LocalManagerClient

LIST_TIMEOUT = 15.0  # seconds per node
FIND_TIMEOUT = 3.0  # seconds per node; short, because it delays every "no such container" error


class _ContainerRef(msgspec.Struct):
    id: str = msgspec.field(name="Id")
    name: str = msgspec.field(name="Name")


def routes(manager: LocalManagerClient, pool: NodeTunnelPool) -> list[web.RouteDef]:
    async def list_containers(request: web.Request) -> web.Response:
        """List containers, with the same query parameters as GET /containers/json. Nodes that fail are listed in `Warnings`."""
        limit = query_int(request, "limit", 0) or 0
        query = request.rel_url.without_query_params("limit").raw_query_string
        nodes = await list_nodes(manager)
        containers: list[dict[str, Any]] = []
        warnings = []
        async with interrupt_on_disconnect(request):
            for node, result in await pool.get_json_from_nodes(nodes, f"/containers/json?{query}", LIST_TIMEOUT):
                if isinstance(result, InvalidArgument):
                    raise result
                if isinstance(result, ShoalError):
                    warnings.append(f"failed to list containers on node {node.host}: {result.message}")
                else:
                    containers += [container | {"Node": node.host} for container in result]
        containers.sort(key=lambda container: container["Created"], reverse=True)
        response: ClusterContainersJson = {
            "Containers": containers[:limit] if limit > 0 else containers,
            "Warnings": sorted(warnings),
        }
        return json_response(response)

    return [web.get(LOCATE_PATH, list_containers)]


async def find_standalone_container(
    pool: NodeTunnelPool, nodes: Sequence[NodeLocation], name: str
) -> ContainerLocation | None:
    """Search the nodes for a standalone container, skipping those that fail. Raises InvalidArgument if several have a match."""
    results = await pool.get_json_from_nodes(nodes, f"/containers/{quote(name, safe='')}/json", FIND_TIMEOUT)
    matches = [(node, result) for node, result in results if not isinstance(result, ShoalError)]
    if len(matches) > 1:
        hosts = ", ".join(sorted(node.host for node, _ in matches))
        raise InvalidArgument(f"container {name} exists on multiple nodes ({hosts}): use its ID")
    return _container_location(*matches[0]) if matches else None


def _container_location(node: NodeLocation, document: Any) -> ContainerLocation:
    container = msgspec.convert(document, _ContainerRef)
    fields = msgspec.structs.asdict(node)
    return ContainerLocation(
        task_id="", task_name=container.name.removeprefix("/"), container_id=container.id, **fields
    )
