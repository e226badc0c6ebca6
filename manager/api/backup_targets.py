"""Endpoints for cluster-wide backup targets, called by the local daemon on behalf of users (common/protocol/backup_api.py)."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Conflict, NotFound
from common.model import BackupTarget, Node, Target, VolumeState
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
from manager.api.context import Endpoints
from manager.api.locate import node_location_fields
from manager.loops.volume_moves import promote_replica
from manager.state.backup_targets import (
    find_backup_target,
    resolve_target_nodes,
    seal_backup_target,
    unseal_backup_target,
    volumes_using_target,
    with_node_names,
)
from manager.state.lookup import node_name, require_object
from manager.state.volumes import describe_nodes, find_placement, is_node_ready
from manager.store.base import Change, Delete, Put, View
from manager.validation.version_skew import check_managers_support

MAX_BACKUP_TARGETS = 50


class BackupTargetsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(TARGETS_PATH, self.list),
            web.post(TARGETS_PATH, self.create),
            web.delete(f"{TARGETS_PATH}/{{name}}", self.remove),
            web.post(BACKUP_SITE_PATH, self.locate),
            web.post(RESTORED_VOLUME_PATH, self.record_restore),
        ]

    async def list(self, _: web.Request) -> web.Response:
        view = self._context.view
        return http.json_response([with_node_names(view, target.spec) for target in view.all(BackupTarget)])

    async def create(self, request: web.Request) -> web.Response:
        target = resolve_target_nodes(self._context.view, await http.read_json(request, Target))
        made = seal_backup_target(self._context.vault, target)

        def build(view: View) -> tuple[Sequence[Change], None]:
            if find_backup_target(view, target.name):
                raise Conflict(
                    f"a target named {target.name} is there already: remove it first, or choose another name"
                )
            if view.count(BackupTarget) >= MAX_BACKUP_TARGETS:
                raise Conflict(f"there are {MAX_BACKUP_TARGETS} targets already, and no more are possible: remove one")
            check_managers_support(view, FIELD, "targets of backups")
            return [Put(made)], None

        return await self._commit_and_respond(build, 201)

    async def remove(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]

        def build(view: View) -> tuple[Sequence[Change], None]:
            if (target := find_backup_target(view, name)) is None:
                raise NotFound(f"no target is named {name!r}: `shoal volume target ls` shows all", ("target", name))
            if volumes := [home.spec.name for home in volumes_using_target(view, name)]:
                raise Conflict(
                    f"volumes are saved to target {name} by a plan ({', '.join(volumes[:5])}): change that first"
                )
            return [Delete(target)], None

        return await self._commit_and_respond(build)

    async def locate(self, request: web.Request) -> web.Response:
        """Return the node and the target to use for a backup operation. Raises NotFound, Conflict."""
        work, view = await http.read_json(request, BackupSiteRequest), self._context.view
        home = find_placement(view, work.volume) if work.volume else None
        plan = home.spec.backup if home else None
        target = find_backup_target(view, work.target or (plan.to if plan else ""))
        node = (
            require_object(view, Node, work.node) if work.node else find_volume_node(view, work, self._context.node_id)
        )
        if work.restored:
            check_restore_destination(view, work.restored, node.id if node else self._context.node_id)
        return http.json_response(
            BackupSite(
                place=NodeLocation(**node_location_fields(self._context, node)) if node else None,
                target=unseal_backup_target(view, self._context.vault.unseal, target) if target else None,
            )
        )

    async def record_restore(self, request: web.Request) -> web.Response:
        """Make the node that restored a volume its primary. The old primary's data is set aside when that node returns."""
        made = await http.read_json(request, RestoredVolume)
        return await self._commit_and_respond(
            lambda view: (promote_restored_volume(view, made.volume, made.node_id), None)
        )


def promote_restored_volume(view: View, name: str, node_id: str) -> Sequence[Change]:
    """Return the changes that make `node_id` the primary of a restored volume. Raises Conflict."""
    check_restore_destination(view, name, node_id)
    home = find_placement(view, name)
    if home is None or home.node_id == node_id:
        return []
    states = {home.node_id: VolumeState(number=home.number), **home.states}
    return [Put(promote_replica(replace(home, states=states), node_id))]


def check_restore_destination(view: View, name: str, node_id: str) -> None:
    """Raise Conflict if the volume's primary is another node that is ready, or if the destination node is not ready."""
    home, node = find_placement(view, name), view.get(Node, node_id)
    if home and home.node_id != node_id and is_node_ready(view, home.node_id):
        where = describe_nodes(view, (home.node_id,))
        raise Conflict(
            f"volume {name} is at home on {where}: restore it there, or choose another name by --to", ("volume", name)
        )
    if node and node.status.state != "ready":
        raise Conflict(f"node {node_name(node)} is {node.status.state}: choose another one by --on", ("node", node_id))


def find_volume_node(view: View, work: BackupSiteRequest, own: str) -> Node | None:
    """Return the volume's primary, or else a node that has the volume.

    Return None, meaning the local node `own`, if that node or no node has it. Raises Conflict if `work.strict` is set and several
    nodes qualify.
    """
    home = find_placement(view, work.volume) if work.volume else None
    if home is not None and (node := view.get(Node, home.node_id)):
        return node
    found = view.find(Node, "volume", work.volume) if work.volume else ()
    if not found or any(node.id == own for node in found):
        return None
    if len(found) > 1 and work.strict:
        names = ", ".join(sorted(map(node_name, found)))
        raise Conflict(
            f"several nodes have a volume {work.volume}: choose one by --on: {names}", ("volume", work.volume)
        )
    return found[0]
