"""Reports which of a standalone container's volumes belong to a stack and are on another node (worker/api/containers/volume_guard.py)."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.model import Node
from common.protocol import volume_locations
from common.protocol.volume_locations import RemoteVolume, RemoteVolumeQuery
from manager.api.base import Endpoints
from manager.state.lookup import node_name, stack_name_of
from manager.state.volumes.volumes import find_volume_placement, nodes_with_volume, services_pinned_to_volume
from manager.store.base import StoreView


class RemoteVolumesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(volume_locations.PATH, self.list_remote)]

    async def list_remote(self, request: web.Request) -> web.Response:
        """Use this manager's own view, so that the check also works without a quorum."""
        query = await http.read_json(request, RemoteVolumeQuery)
        view = self._context.view
        primaries = {name: find_stack_volume_primary(view, name) for name in query.volumes}
        remote = [
            RemoteVolume(name=name, node_name=node_name(node))
            for name, node in primaries.items()
            if node is not None and node.id != query.node_id
        ]
        return http.json_response(remote)


def find_stack_volume_primary(view: StoreView, name: str) -> Node | None:
    """Return the node that has the data. A placed volume that no service mounts counts too, because `down` keeps it.

    A default pin ends with its services. There is none if that node was removed, or while a user has to choose between several copies.
    """
    placement = find_volume_placement(view, name)
    if placement is None or placement.retired or placement.pending_removal:
        return None
    users = [service for service, _ in services_pinned_to_volume(view, name)]
    if (users or placement.spec.is_default) and not any(map(stack_name_of, users)):
        return None
    has_data = placement.closed or placement.primary in nodes_with_volume(view, name, "")
    return view.get(Node, placement.primary) if has_data else None
