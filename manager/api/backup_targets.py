"""Endpoints for cluster-wide backup targets, called by the local daemon on behalf of users (common/protocol/backup_api.py)."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.errors import Conflict, NotFound
from common.model import BackupTarget, Cluster, Node, Target
from common.model.feature_gates import BACKUP_TARGETS as FIELD
from common.net.tunnel_api import NodeLocation
from common.protocol.backup_api import (
    BACKUP_SITE_PATH,
    RESTORED_VOLUME_PATH,
    TARGETS_PATH,
    BackupSite,
    BackupSiteRequest,
    RestoredVolume,
)
from manager.api.base import Endpoints
from manager.api.locate import node_location_fields
from manager.state.backup_targets import (
    find_backup_target,
    resolve_backup_target_nodes,
    seal_backup_target,
    unseal_backup_target,
    volumes_using_backup_target,
    with_node_names,
)
from manager.state.lookup import node_name, require_object
from manager.state.volume_lineage import choose_volume_data
from manager.state.volumes import describe_nodes, find_volume_placement, is_node_ready
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.validation.version_skew import check_managers_support

MAX_BACKUP_TARGETS = 50


class BackupTargetsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(TARGETS_PATH, self.list),
            web.post(TARGETS_PATH, self.create),
            web.delete(f"{TARGETS_PATH}/{{name}}", self.remove),
            web.post(BACKUP_SITE_PATH, self.locate_backup_site),
            web.post(RESTORED_VOLUME_PATH, self.record_restore),
        ]

    async def list(self, _: web.Request) -> web.Response:
        view = self._context.view
        return http.json_response([with_node_names(view, target.spec) for target in view.all(BackupTarget)])

    async def create(self, request: web.Request) -> web.Response:
        target = resolve_backup_target_nodes(self._context.view, await http.read_json(request, Target))
        stored = seal_backup_target(self._context.vault, target)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            if find_backup_target(view, target.name):
                raise Conflict(f"backup target {target.name} already exists: remove it first or choose another name")
            if view.count(BackupTarget) >= MAX_BACKUP_TARGETS:
                raise Conflict(f"the limit of {MAX_BACKUP_TARGETS} backup targets has been reached: remove one first")
            check_managers_support(view, FIELD, "backup targets")
            return [PutObject(stored)], None

        return await self._commit_and_respond(build, 201)

    async def remove(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            if (target := find_backup_target(view, name)) is None:
                raise NotFound(
                    f"backup target {name!r} not found: list targets with `shoal volume target ls`", ("target", name)
                )
            if volumes := [
                item.spec.name for item in volumes_using_backup_target(view, name) if not item.pending_removal
            ]:
                raise Conflict(
                    f"backup target {name} is in use by volumes ({', '.join(volumes[:5])}): change their backup schedules first"
                )
            if any(cluster.backup_plan and cluster.backup_plan.schedule.to == name for cluster in view.all(Cluster)):
                raise Conflict(
                    f"backup target {name} is in use by the cluster's backups: run `shoal cluster backup-schedule rm` first"
                )
            return [DeleteObject(target)], None

        return await self._commit_and_respond(build)

    async def locate_backup_site(self, request: web.Request) -> web.Response:
        """Return the node and the target to use for a backup operation. Raises NotFound, Conflict."""
        body, view = await http.read_json(request, BackupSiteRequest), self._context.view
        placement = find_volume_placement(view, body.volume) if body.volume else None
        plan = placement.spec.backup if placement else None
        target_name = body.target or (plan.to if plan else "")
        target = find_backup_target(view, target_name)
        node = (
            require_object(view, Node, body.node) if body.node else find_volume_node(view, body, self._context.node_id)
        )
        if body.restored:
            check_restore_destination(view, body.restored, node.id if node else self._context.node_id)
        return http.json_response(
            BackupSite(
                node=NodeLocation(**node_location_fields(self._context, node)) if node else None,
                target=unseal_backup_target(view, self._context.vault.unseal, target) if target else None,
                target_name=target_name,
            )
        )

    async def record_restore(self, request: web.Request) -> web.Response:
        """Make the restoring node the volume's primary. The old primary sets its own data aside when it comes back online."""
        body = await http.read_json(request, RestoredVolume)
        return await self._commit_and_respond(
            lambda view: (promote_restored_volume(view, body.volume, body.node_id), None)
        )


def promote_restored_volume(view: StoreView, name: str, node_id: str) -> Sequence[Change]:
    """Return the changes that make `node_id` the primary of a restored volume. Raises Conflict."""
    check_restore_destination(view, name, node_id)
    placement = find_volume_placement(view, name)
    if placement is None or placement.primary == node_id:
        return []
    return [PutObject(choose_volume_data(view, placement, node_id))]


def check_restore_destination(view: StoreView, name: str, node_id: str) -> None:
    """Raise Conflict if the volume's primary is another node that is ready, or if the destination node is not ready."""
    placement, node = find_volume_placement(view, name), view.get(Node, node_id)
    if placement and placement.primary != node_id and is_node_ready(view, placement.primary):
        primary = describe_nodes(view, (placement.primary,))
        raise Conflict(
            f"the primary of volume {name} is {primary}: restore it on that node, or choose another name with --to",
            ("volume", name),
        )
    if node and node.status.state != "ready":
        raise Conflict(
            f"node {node_name(node)} is {node.status.state}: choose another node with --on", ("node", node_id)
        )


def find_volume_node(view: StoreView, request: BackupSiteRequest, local_id: str) -> Node | None:
    """Return the volume's primary, or else a node that has the volume.

    None selects the local node, either because it has the volume or because no node does. Raises Conflict if the request is `strict`
    and several nodes qualify.
    """
    placement = find_volume_placement(view, request.volume) if request.volume else None
    if placement is not None and (node := view.get(Node, placement.primary)):
        return node
    nodes = view.find(Node, "volume", request.volume) if request.volume else ()
    if not nodes or any(node.id == local_id for node in nodes):
        return None
    if len(nodes) > 1 and request.strict:
        names = ", ".join(sorted(map(node_name, nodes)))
        raise Conflict(
            f"volume {request.volume} exists on multiple nodes ({names}): choose one with --on",
            ("volume", request.volume),
        )
    return nodes[0]
