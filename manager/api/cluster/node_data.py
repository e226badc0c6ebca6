"""Endpoints that report which data the cluster would lose with a node, before `node rm` or `swarm leave`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import InvalidArgument, NoSpace, NotFound, Unavailable
from common.model import Node, Service, Task, VolumePlacement
from common.protocol.node_data import (
    LEAVE_WARNINGS_PATH,
    NODE_DATA_PATH,
    DataLossWarnings,
    ImageWaitReport,
    NodeDataReport,
)
from manager.api.base import Endpoints
from manager.api.cluster.drain_plan import DrainPlan
from manager.api.cluster.drain_stops import describe_drain_stops
from manager.auth.ca.authorizer import PEER_KEY
from manager.scheduling.scheduler.eligibility import MOVABLE, TaskGroup, explain_missing_item
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.state.backups.backup_repositories import can_copy_backups, find_targets_lost_with_node
from manager.state.images.image_waits import describe_image_wait_remedy, find_image_wait_status
from manager.state.images.standby import find_move_image_error, is_move_target_pulling
from manager.state.lookup import node_name, require_object
from manager.state.removal.node_data import (
    describe_data_lost_with_cluster,
    describe_data_lost_with_node,
    describe_recreated_volumes,
    find_unique_content,
)
from manager.state.tasks.slots import should_task_run
from manager.store.base import StoreView

_QUORUM_TIMEOUT = 1.0  # seconds; the leaving node waits only briefly for the response


class NodeRemovalWarningsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(f"{NODE_DATA_PATH}/{{id}}", self.get_warnings)]

    async def get_warnings(self, request: web.Request) -> web.Response:
        """Report the node's data, except for the volumes that draining the nodes in `drain` would move.

        The nodes in `drain` and `remove` leave with it.
        """
        view = self._context.view
        node = require_object(view, Node, request.match_info["id"])
        drained = [require_object(view, Node, id) for id in request.query.getall("drain", [])]
        plan = DrainPlan(view, drained)
        images = http.query_bool(request, "images", default=True)
        removed = [each for each in _find_nodes(view, request.query.getall("remove", [])) if each.id != node.id]
        for each in removed:  # so that its images and backups do not count as copies
            plan.view.put(replace(each, status=replace(each.status, state="down")))
        removed_with = [each.id for each in (*drained, *removed)]
        warnings = describe_data_lost_with_node(plan.view, node, images=images, removed_with=removed_with)
        warnings += dict.fromkeys(_describe_stranded_services(plan.view, node))

        unique_blobs = sum(1 for _ in find_unique_content(view, node))
        targets = find_targets_lost_with_node(view, node)
        syncing = [target.spec.name for target in targets if can_copy_backups(view, target, node)]
        report = NodeDataReport(
            warnings=warnings,
            notes=describe_recreated_volumes(plan.view, node, removed_with),
            unique_blobs=unique_blobs,
            syncing_targets=syncing,
            moving_volumes=plan.moved_volumes,
            image_waits=[*_report_task_waits(view, node), *_report_volume_waits(view, node)],
            drain_stops=[*describe_drain_stops(view, node, drained)],
        )
        return http.json_response(report)


def _find_nodes(view: StoreView, names: Iterable[str]) -> Iterator[Node]:
    """Skip the names that are unknown or ambiguous, because `node rm` still removes the other nodes."""
    for name in names:
        with suppress(NotFound, InvalidArgument):
            yield require_object(view, Node, name)


def _report_task_waits(view: StoreView, node: Node) -> Iterator[ImageWaitReport]:
    for task in view.find(Task, "node", node.id):
        status = find_image_wait_status(view, task)
        service = view.get(Service, task.service_id)
        if status and service:
            remedy = describe_image_wait_remedy(service) if status.has_failed else ""
            yield ImageWaitReport(
                task=task.id, text=f"service {service.spec.name} to move, which needs {status.text}", remedy=remedy
            )


def _report_volume_waits(view: StoreView, node: Node) -> Iterator[ImageWaitReport]:
    for placement in view.find(VolumePlacement, "primary", node.id):
        target = view.get(Node, placement.move_target)
        if target is None or placement.closed:
            continue
        text = f"volume {placement.spec.name} to move, which needs node {node_name(target)} to pull the image"
        if error := find_move_image_error(view, placement):
            yield ImageWaitReport(
                text=f"{text}: {error}", remedy="make the image available to that node, which keeps retrying"
            )
        elif is_move_target_pulling(view, placement):
            yield ImageWaitReport(text=text)


def _describe_stranded_services(view: StoreView, node: Node) -> Iterator[str]:
    for task in filter(should_task_run, view.find(Task, "node", node.id)):
        service = view.get(Service, task.service_id)
        if service is None:
            continue
        group = TaskGroup(view, task, service.spec.task_template)
        if reason := explain_missing_item(group, node, MOVABLE | {Obstacle.PIN}):  # a drain moves anonymous volumes
            yield f"service {service.spec.name} cannot move, because {reason}"


class LeaveWarningsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(LEAVE_WARNINGS_PATH, self.get_warnings)]

    async def get_warnings(self, request: web.Request) -> web.Response:
        """Report on the calling node. This reads the local state, because a manager may be leaving a cluster without quorum."""
        view, peer = self._context.view, request.get(PEER_KEY)
        node = require_object(view, Node, peer.node_id if peer else self._context.node_id)
        is_last_manager = all(other.spec.role != "manager" for other in view.all(Node) if other.id != node.id)
        if is_last_manager:
            return http.json_response(DataLossWarnings(warnings=describe_data_lost_with_cluster(view)))

        warnings = describe_data_lost_with_node(view, node)
        notes = describe_recreated_volumes(view, node)
        if warnings and not await self._has_quorum():
            notes = warnings  # the other managers may have continued without this one, and moved the data
        return http.json_response(DataLossWarnings(warnings=warnings, notes=notes))

    async def _has_quorum(self) -> bool:
        try:
            await self._context.store.check_available(_QUORUM_TIMEOUT)
        except NoSpace:
            return True
        except Unavailable:
            return False
        return True
