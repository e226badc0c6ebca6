"""Node endpoints, plus the internal endpoints through which the local node changes manager membership."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.filters import QueryFilters
from common.errors import Conflict, InvalidArgument, NotFound, VersionConflict
from common.model import Cluster, Node, NodeSpec
from common.protocol.node_access import API_HOST_LABEL, is_valid_api_host
from common.protocol.node_data import DataLossWarnings
from common.protocol.wire import LOAD_BALANCER_NOTICE_TIME, LoadRequest
from common.validation.names import check_labels
from manager.api import serializers
from manager.api.base import Endpoints
from manager.auth.ca import removal
from manager.dispatcher.store_access import require_store_access
from manager.scheduling.allocator.nodes import node_network_errors
from manager.state.backups.backup_repositories import describe_unique_backups, find_targets_lost_with_node
from manager.state.lookup import require_object
from manager.state.removal.node_data import (
    describe_data_lost_with_managers,
    describe_data_lost_with_node,
    record_node_losses,
)
from manager.store.base import Change, PutObject, StoreView

DEMOTE_SELF_PATH = "/shoal/v1/members/farewell"
REMOVE_LOST_MANAGERS_PATH = "/shoal/v1/members/forced"  # outside the paths exposed to clients
DEMOTION_TIMEOUT = 10.0  # seconds
FILTERS = ("id", "label", "node.label", "membership", "name", "role")


class NodesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/nodes", self.list),
            web.get("/nodes/{id}", self.inspect),
            web.post("/nodes/{id}/update", self.update),
            web.delete("/nodes/{id}", self.remove),
            web.post(DEMOTE_SELF_PATH, self.demote_self),
            web.post(REMOVE_LOST_MANAGERS_PATH, self.remove_lost_managers),
        ]

    async def list(self, request: web.Request) -> web.Response:
        filters = QueryFilters.parse(request.query.get("filters"), FILTERS)
        _check_filters(filters)
        view = self._context.view
        errors = node_network_errors(view)
        nodes = [node for node in view.all(Node) if _matches_filters(node, filters)]
        return http.json_response([serializers.node_json(node, errors.get(node.id, "")) for node in nodes])

    async def inspect(self, request: web.Request) -> web.Response:
        view = self._context.view
        node = self._find_node(view, request)
        return http.json_response(serializers.node_json(node, node_network_errors(view).get(node.id, "")))

    async def update(self, request: web.Request) -> web.Response:
        spec = await http.read_json(request, NodeSpec)
        version = http.required_query_int(request, "version")
        _check_node_spec(spec)
        if spec.role == "manager" and self._context.store_location.is_etcd:
            await self._check_promotion_on_etcd(request)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            node = self._find_node(view, request)
            # Nodes report status at any time, so only a spec change counts as a conflict.
            if not node.respecified_at < version <= node.version.index:
                raise VersionConflict("update out of sequence", ("node", node.id))
            if node.spec.role == "manager" and spec.role == "worker":
                check_demotion(view, node)
            return [PutObject(replace(node, spec=spec, respecified_at=node.version.index))], None

        return await self._commit_and_respond(build, 200)

    async def _check_promotion_on_etcd(self, request: web.Request) -> None:
        await self._context.store.barrier()
        node = self._find_node(self._context.view, request)
        if node.spec.role == "worker":
            await require_store_access(self._context.dispatcher, node, self._context.store_location)

    async def remove(self, request: web.Request) -> web.Response:
        force = http.query_bool(request, "force")
        await self._wait_for_demotion(request)
        if force:
            await self._wait_for_load_balancers(request)

        def build(view: StoreView) -> tuple[Sequence[Change], list[str]]:
            node = self._find_node(view, request)
            if _is_manager(node):
                raise InvalidArgument(
                    f"node {node.id} is a cluster manager and is a member of the raft cluster. "
                    "It must be demoted to worker before removal"
                )
            if node.status.state == "ready" and not force:
                raise Conflict(
                    f"node {node.id} is not down and can't be removed: run `shoal swarm leave` on it first, or use --force"
                )
            if not force and (target := next(find_targets_lost_with_node(view, node), None)):
                raise Conflict(f"{describe_unique_backups(view, target, node)}. To abandon them, use --force")
            changes = [*removal.node_removal_changes(view, node), *record_node_losses(view, node)]
            return changes, describe_data_lost_with_node(view, node)

        warnings = await self._context.transact(build)
        return http.json_response(DataLossWarnings(warnings=warnings)) if warnings else http.empty_response(200)

    async def _wait_for_demotion(self, request: web.Request) -> None:
        """Wait until a recently demoted node has left the manager group."""
        events = self._context.store.watch()
        with suppress(TimeoutError, NotFound):  # this manager may lag; the caller repeats the lookup
            async with asyncio.timeout(DEMOTION_TIMEOUT):
                while (
                    node := self._find_node(self._context.view, request)
                ).manager_status and node.spec.role == "worker":
                    await anext(events)

    async def _wait_for_load_balancers(self, request: web.Request) -> None:
        """Make a connected worker fail its health URL, and wait. Once it is removed, its proxy cannot reach the other nodes."""
        view = self._context.view
        if not any(cluster.web.health_port for cluster in view.all(Cluster)):
            return
        try:
            node = self._find_node(view, request)
        except NotFound:  # this manager may lag; the caller repeats the lookup
            return
        if _is_manager(node) or node.status.state != "ready":
            return

        reports = await self._context.dispatcher.query_loads({node.id: LoadRequest(announces_removal=True)})
        if any(report.fails_health_url for report in reports.values()):
            await asyncio.sleep(LOAD_BALANCER_NOTICE_TIME)

    async def demote_self(self, _: web.Request) -> web.Response:
        """Demote the local node before it leaves the cluster. Refuse if the other managers would lose quorum.

        The other managers then remove this node from the manager group. This manager may never see that commit.
        """
        id = self._context.node_id

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            node = view.get(Node, id)
            if node is None or node.spec.role != "manager":
                return [], None
            check_demotion(view, node)
            return [PutObject(replace(node, spec=replace(node.spec, role="worker")))], None

        return await self._commit_and_respond(build)

    async def remove_lost_managers(self, _: web.Request) -> web.Response:
        """Remove all other managers after a permanent loss of quorum, so that they cannot rejoin as managers."""
        id = self._context.node_id

        def build(view: StoreView) -> tuple[Sequence[Change], list[str]]:
            # The new leader may already have recorded that the group has no other members.
            lost = [node for node in view.all(Node) if node.id != id and removal.effective_role(node) == "manager"]
            lost_ids = {node.id for node in lost}
            losses = [change for node in lost for change in record_node_losses(view, node, lost_ids)]
            return [*removal.node_removal_changes(view, *lost), *losses], describe_data_lost_with_managers(view, lost)

        return http.json_response(DataLossWarnings(warnings=await self._context.transact(build)))

    def _find_node(self, view: StoreView, request: web.Request) -> Node:
        name = request.match_info["id"]
        return require_object(view, Node, self._context.node_id if name == "self" else name)


def _is_manager(node: Node) -> bool:
    return node.spec.role == "manager" or node.manager_status is not None


def _check_node_spec(spec: NodeSpec) -> None:
    check_labels(spec.labels)
    if API_HOST_LABEL in spec.labels and not is_valid_api_host(spec.labels[API_HOST_LABEL]):
        raise InvalidArgument(f"invalid label {API_HOST_LABEL}: expected a hostname or IP address without a port")
    if spec.role not in ("worker", "manager"):
        raise InvalidArgument(f"invalid Role: {spec.role!r}: use worker or manager")
    if spec.availability not in ("active", "pause", "drain"):
        raise InvalidArgument(f"invalid Availability: {spec.availability!r}: use active, pause or drain")


def check_demotion(view: StoreView, node: Node) -> None:
    """Raise an error if this is the last manager or the remaining managers would have no quorum."""
    others = [other for other in view.all(Node) if other.spec.role == "manager" and other.id != node.id]
    if not others:
        raise InvalidArgument("attempting to demote the last manager of the swarm")
    reachable = [o for o in others if o.manager_status is not None and o.manager_status.reachability == "reachable"]
    if len(reachable) <= len(others) // 2:
        raise Conflict(
            f"demoting manager {node.id} would lose quorum: only {len(reachable)} of the remaining {len(others)} "
            "managers are reachable. Restore or demote the unreachable managers first",
            ("node", node.id),
        )


def _check_filters(filters: QueryFilters) -> None:
    for name, allowed in (("role", ("worker", "manager")), ("membership", ("accepted", "pending"))):
        for value in filters.values(name):
            if value not in allowed:
                raise InvalidArgument(f"Invalid {name} filter: '{value}'")


def _matches_filters(node: Node, filters: QueryFilters) -> bool:
    names = (node.description.hostname, node.spec.name)
    prefixes = filters.values("name")
    return (
        filters.matches_prefix("id", node.id)
        and (not prefixes or any(name.startswith(prefix) for prefix in prefixes for name in names if name))
        and filters.matches_exact("role", node.spec.role)
        and filters.matches_exact("membership", "accepted")
        and filters.matches_labels(node.description.engine.labels)
        and filters.matches_labels(node.spec.labels, "node.label")
    )
