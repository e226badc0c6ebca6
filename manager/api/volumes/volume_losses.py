"""Endpoints that resolve a data loss: they acknowledge it, or switch the volume back to set-aside data."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.errors import Conflict, NotFound
from common.model import Node, VolumeLoss, VolumePlacement
from common.model.base import EngineSpec
from manager.api.base import Endpoints
from manager.api.volumes.volumes import PATH, check_can_move, require_volume_placement
from manager.loops.volumes.volume_moves import request_volume_move
from manager.state.lookup import node_name, require_object
from manager.state.volumes.colocation import colocated_volumes
from manager.state.volumes.volume_losses import (
    SetAsideVolume,
    acknowledge_volume_losses,
    describe_volume_loss,
    find_abandoned_data,
    list_set_aside_volumes,
)
from manager.state.volumes.volumes import is_primary_available
from manager.store.base import Change, PutObject, StoreView


class RevertVolumeRequest(EngineSpec, frozen=True, kw_only=True):
    """Selects a set-aside volume by its name (`to`), its node, or both. The default is the data of the latest loss."""

    to: str = ""
    node: str = ""


class VolumeLossesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(f"{PATH}/{{name}}/ack", self.acknowledge), web.post(f"{PATH}/{{name}}/revert", self.revert)]

    async def acknowledge(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/volumes/NAME/ack`: Acknowledges a volume's losses."""

        def change(view: StoreView) -> tuple[Sequence[Change], None]:
            placement = require_volume_placement(view, request.match_info["name"])
            return [PutObject(acknowledge_volume_losses(placement))] if placement.losses else [], None

        return await self._commit_and_respond(change)

    async def revert(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/volumes/NAME/revert`: Starts to switch the volume to data that was
        [set aside](failover.md#data-loss), for example on a former primary. Meanwhile, the list of volumes shows the target as
        `RevertTo`. The body `{}` selects the data of the latest loss, or without a loss the only set-aside volume.
        `{"To": "data.before-2", "Node": "node3"}` selects another.
        """
        body, name = await http.read_json(request, RevertVolumeRequest), request.match_info["name"]
        return await self._commit_and_respond(lambda view: (revert_volume(view, name, body), None))


def revert_volume(view: StoreView, name: str, request: RevertVolumeRequest) -> Sequence[Change]:
    """Return the changes that switch a volume back to set-aside data. Raises NotFound, Conflict.

    Colocated volumes that lost data on the same node are reverted too, so that they stay consistent. The others move there.
    """
    placement = require_volume_placement(view, name)
    chosen = select_set_aside_volume(view, placement, request)
    node, is_latest_loss = require_object(view, Node, chosen.node_id), chosen == _latest_abandoned_data(view, placement)
    changes = []
    for member in colocated_volumes(view, placement):
        aside = chosen if member is placement else _latest_abandoned_data(view, member) if is_latest_loss else None
        revert_to = aside.name if aside and aside.node_id == node.id else ""
        if revert_to or (member.primary != node.id and is_primary_available(view, member)):
            check_can_move(view, member, node, needs_space=not revert_to)
            changes.append(PutObject(request_volume_move(view, member, node.id, revert_to)))
    return changes


def _latest_abandoned_data(view: StoreView, placement: VolumePlacement) -> SetAsideVolume | None:
    losses = _revertible_losses(placement)
    return find_abandoned_data(view, placement, losses[-1]) if losses else None


def _revertible_losses(placement: VolumePlacement) -> list[VolumeLoss]:
    return [loss for loss in placement.losses if not loss.killed_writer]


def select_set_aside_volume(
    view: StoreView, placement: VolumePlacement, request: RevertVolumeRequest
) -> SetAsideVolume:
    name = placement.spec.name
    losses = _revertible_losses(placement)
    if losses and not (request.to or request.node):
        if aside := _latest_abandoned_data(view, placement):
            return aside
        loss = describe_volume_loss(view, placement, losses[-1])
        raise Conflict(f"the lost data is not available: {loss}", ("volume", name))
    node_id = require_object(view, Node, request.node).id if request.node else ""
    existing = list_set_aside_volumes(placement)
    matches = [aside for aside in existing if request.to in ("", aside.name) and node_id in ("", aside.node_id)]
    if len(matches) == 1:
        return matches[0]
    if not existing:
        raise NotFound(f"volume {name} has no set-aside data", ("volume", name))
    choices = ", ".join(
        f"`--to {aside.name} --on {node_name(node)}`" for aside in existing if (node := view.get(Node, aside.node_id))
    )
    if matches:
        raise Conflict(f"volume {name} has several set-aside volumes: choose one of {choices}", ("volume", name))
    raise NotFound(f"volume {name} has no such set-aside volume: choose one of {choices}", ("volume", name))
