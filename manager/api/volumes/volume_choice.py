"""Serves the endpoint through which a user decides which node has a volume's current data."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from aiohttp import web

from common.api import http
from common.errors import Conflict, NotFound
from common.model import Node, Task, TaskState, VolumePlacement, VolumeState
from common.model.base import EngineSpec
from common.model.volume_copy import DELETED, VOLUME
from common.model.volume_placement import FAILOVER_NEVER
from common.responses.volumes import PendingChoiceJson
from manager.api.base import Endpoints
from manager.api.volumes.failover_requests import (
    cancel_group_requests,
    describe_group_request,
    end_group_wait,
    request_failover,
)
from manager.api.volumes.volumes import PATH
from manager.state.lookup import node_name, require_object, service_name
from manager.state.volumes.chosen_data import switch_to_chosen_data
from manager.state.volumes.volume_lineage import choose_volume_data, copies_on_node, find_reported_copies
from manager.state.volumes.volumes import (
    assign_volume_primary,
    describe_nodes,
    find_volume_conflict,
    find_volume_placement,
    is_node_ready,
    is_primary_available,
    task_mounts_volume,
)
from manager.store.base import Change, PutObject, StoreView


class ChooseVolumeRequest(EngineSpec, frozen=True, kw_only=True):
    """Selects the data on `node`, a name or an ID. `empty` is required if that node has none."""

    node: str
    empty: bool = False


class VolumeChoiceApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(f"{PATH}/{{name}}/choose", self.choose)]

    async def choose(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/volumes/NAME/choose`: Makes a node the volume's primary, with
        [the data that this node already has](volumes.md#volume-identity). Body: `{"Node": "node3"}`. If the node has no data
        for the volume, add `"Empty": true` to start with an empty one. If the choice
        [takes effect later](failover.md#manual-failover), the status is 202, and `Messages` explains when.
        """
        body, name = await http.read_json(request, ChooseVolumeRequest), request.match_info["name"]

        def build(view: StoreView) -> tuple[Sequence[Change], list[str]]:
            dispatcher = self._context.dispatcher
            changes = choose_volume(view, name, body, dispatcher.heartbeat_age, dispatcher.has_reconnected)
            return changes, _describe_pending_choice(view, name, changes)

        if messages := await self._context.transact(build):
            pending: PendingChoiceJson = {"Messages": messages}
            return http.json_response(pending, 202)
        return http.empty_response()


def choose_volume(
    view: StoreView,
    name: str,
    request: ChooseVolumeRequest,
    heartbeat_age: Callable[[str], float] = lambda _: 0.0,
    has_reconnected: Callable[[str], bool] = lambda _: True,
) -> list[PutObject]:
    """Return the changes that make a node the volume's primary without copying any data. Raises NotFound, Conflict."""
    node, placement = require_object(view, Node, request.node), find_volume_placement(view, name)
    if placement is None and not find_reported_copies(view, name):
        raise NotFound(f"no such volume: {name}", ("volume", name))
    _check_node_data(view, name, node, request.empty)

    if placement is None:
        placement = assign_volume_primary(view, name, node.id)
        assert placement is not None
        return [PutObject(choose_volume_data(view, placement, node.id))]

    primary = view.get(Node, placement.primary)
    if primary is not None and primary.status.is_cut_off:
        silence = heartbeat_age(primary.id)
        group = _choose_during_wait(
            view, placement, node, empty=request.empty, silence=silence, has_reconnected=has_reconnected
        )
        return [*map(PutObject, group)]

    if is_primary_available(view, placement) and not find_volume_conflict(view, name):
        if placement.primary == node.id:
            return []
        _check_can_leave_primary(view, placement, node)
    return [PutObject(switch_to_chosen_data(view, placement, node, empty=request.empty))]


def _choose_during_wait(
    view: StoreView,
    placement: VolumePlacement,
    node: Node,
    *,
    empty: bool,
    silence: float,
    has_reconnected: Callable[[str], bool],
) -> list[VolumePlacement]:
    """Return the changed volumes of the group, whose primary is cut off. Raises Conflict."""
    if node.id == placement.primary:
        return cancel_group_requests(view, placement)
    if node.status.is_silent:
        raise Conflict(f"node {node_name(node)} does not respond: start it, or choose another node", ("node", node.id))
    awaits_no_timeout = placement.failover_timeout >= FAILOVER_NEVER or placement.released or placement.owner
    if awaits_no_timeout:
        return [switch_to_chosen_data(view, placement, node, empty=empty), *end_group_wait(view, placement, node)]
    return request_failover(view, placement, node, empty=empty, silence=silence, has_reconnected=has_reconnected)


def _describe_pending_choice(view: StoreView, name: str, changes: Sequence[PutObject]) -> list[str]:
    group = [change.object for change in changes if isinstance(change.object, VolumePlacement)]
    is_pending = any(member.spec.name == name and member.failover_request for member in group)
    return describe_group_request(view, group) if is_pending else []


def _check_node_data(view: StoreView, name: str, node: Node, empty: bool) -> None:
    if node.status.state != "ready":
        raise Conflict(
            f"node {node_name(node)} is {node.status.state}: start it, or choose another node", ("node", node.id)
        )
    placement = find_volume_placement(view, name)
    has_data = any(copy.kind != DELETED and not copy.empty for copy in copies_on_node(node, name)) or bool(
        node.description.volume_copies is None and placement and placement.states.get(node.id, VolumeState()).epoch
    )
    if has_data and empty:
        raise Conflict(
            f"node {node_name(node)} has data of volume {name}: omit --empty to use it, or choose another node",
            ("volume", name),
        )
    if not has_data and not empty:
        holders = {reported.node.id for reported in find_reported_copies(view, name) if not reported.copy.empty}
        alternative = f"choose {describe_nodes(view, holders)}, or " if holders else ""
        raise Conflict(
            f"node {node_name(node)} has no data of volume {name}: {alternative}pass --empty to start without data",
            ("volume", name),
        )


def _check_can_leave_primary(view: StoreView, placement: VolumePlacement, node: Node) -> None:
    """Raise Conflict if an intact primary would be replaced by its own replica, or while tasks use it."""
    name = placement.spec.name
    if not any(copy.kind == VOLUME and not copy.empty for copy in copies_on_node(node, name)):
        raise Conflict(
            f"volume {name} is intact on {describe_nodes(view, (placement.primary,))}: to keep its data, use "
            f"`shoal volume move {name} {node_name(node)}`",
            ("volume", name),
        )
    for task in view.find(Task, "node", placement.primary) if is_node_ready(view, placement.primary) else ():
        if task.status.state is TaskState.RUNNING and task_mounts_volume(view, task, name):
            raise Conflict(
                f"volume {name} is in use by service {service_name(view, task.service_id)}: stop it first",
                ("volume", name),
            )
