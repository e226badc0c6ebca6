"""Endpoints for cluster-wide backup targets, called by the local daemon on behalf of users (common/protocol/backup_api.py)."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.backup_keys import parse_backup_key
from common.errors import Conflict, NotFound
from common.masking import mask_credentials
from common.model import BackupTarget, Cluster, ClusterBackupStatus, Node, Target, VolumePlacement
from common.net.tunnel_api import NodeLocation
from common.protocol.backup_api import (
    BACKUP_SITE_PATH,
    EXPECTED_BACKUPS_PATH,
    RESTORED_VOLUME_PATH,
    TARGETS_PATH,
    BackupSite,
    BackupSiteRequest,
    ExpectedBackups,
    RestoredVolume,
    ScheduledVolume,
    VolumeHolder,
)
from manager.api.base import Endpoints
from manager.api.services.locate import node_location_fields
from manager.findings.cluster_backups import cluster_backup_notices
from manager.recovery.backup.schedule import describe_cluster_backup_problem
from manager.state.backups.backup_holders import list_backup_holders
from manager.state.backups.backup_repositories import check_repository_change
from manager.state.backups.backup_targets import (
    find_backup_target,
    resolve_backup_target_nodes,
    seal_backup_target,
    unseal_backup_key,
    unseal_backup_target,
    volumes_using_backup_target,
    with_node_names,
)
from manager.state.backups.cluster_backup_plan import build_default_plan, read_own_passphrase, with_passphrase
from manager.state.backups.rehearsal import is_rehearsal
from manager.state.lookup import node_name, require_object
from manager.state.volumes.volume_lineage import choose_volume_data
from manager.state.volumes.volume_losses import mark_losses_restored
from manager.state.volumes.volumes import describe_nodes, find_volume_placement, is_node_ready
from manager.store.base import Change, DeleteObject, PutObject, StoreView

MAX_BACKUP_TARGETS = 50


class BackupTargetsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(TARGETS_PATH, self.list),
            web.post(TARGETS_PATH, self.create),
            web.put(TARGETS_PATH, self.update),
            web.post(EXPECTED_BACKUPS_PATH, self.list_expected_backups),
            web.delete(f"{TARGETS_PATH}/{{name}}", self.remove),
            web.post(BACKUP_SITE_PATH, self.locate_backup_site),
            web.post(RESTORED_VOLUME_PATH, self.record_restore),
        ]

    async def list(self, _: web.Request) -> web.Response:
        view = self._context.view
        return http.json_response([with_node_names(view, target.spec) for target in view.all(BackupTarget)])

    async def create(self, request: web.Request) -> web.Response:
        """Add a target, which may also schedule the cluster's backups. Respond with a note about them, or with ""."""
        target = resolve_backup_target_nodes(self._context.view, await http.read_json(request, Target))
        stored = seal_backup_target(self._context.vault, target)

        def build(view: StoreView) -> tuple[Sequence[Change], bool]:
            if find_backup_target(view, target.name):
                raise Conflict(
                    f"backup target {target.name} already exists: change it with `shoal volume target update`"
                )
            if view.count(BackupTarget) >= MAX_BACKUP_TARGETS:
                raise Conflict(f"the limit of {MAX_BACKUP_TARGETS} backup targets has been reached: remove one first")
            cluster = next(iter(view.all(Cluster)), None)
            if cluster and (plan := build_default_plan(view, self._context.vault, cluster, stored)):
                return [PutObject(stored), PutObject(replace(cluster, backup_plan=plan))], True
            return [PutObject(stored)], False

        note = ""
        if await self._context.transact(build):
            note = f"The cluster's secrets, stored variables and services will be backed up to {target.name} every day."
        elif notice := next(cluster_backup_notices(self._context.view), None):
            note = f"NOTE: {notice.text}: {notice.remedy}"
        return http.json_response(note, 201)

    async def update(self, request: web.Request) -> web.Response:
        """Replace a target, and request a cluster backup, because a recovery takes the targets' credentials from there."""
        target = await http.read_json(request, Target)
        vault = self._context.vault

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            current = _require_target(view, target.name)
            is_unchanged = target.repository == current.spec.repository  # it may list removed nodes
            resolved = target if is_unchanged else resolve_backup_target_nodes(view, target)
            passphrase = unseal_backup_key(vault, current).passphrase
            _check_same_passphrase(target, passphrase)
            updated = seal_backup_target(vault, resolved, current.id, passphrase)
            check_repository_change(view, current, updated.spec)
            updated = replace(current, spec=updated.spec, sealed=updated.sealed, has_passphrase=updated.has_passphrase)
            changes = [PutObject(updated)]
            cluster = next(iter(view.all(Cluster)), None)
            if cluster and (plan := cluster.backup_plan):
                if plan.schedule.to == target.name:
                    plan = with_passphrase(vault, plan, read_own_passphrase(view, vault, plan), updated)
                changes.append(PutObject(replace(cluster, backup_plan=replace(plan, requests=plan.requests + 1))))
            return changes, None

        return await self._commit_and_respond(build)

    async def list_expected_backups(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, BackupSiteRequest)
        return http.json_response(find_expected_backups(self._context.view, body.target))

    async def remove(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            target = _require_target(view, name)
            if volumes := [
                item.spec.name for item in volumes_using_backup_target(view, name) if not item.pending_removal
            ]:
                raise Conflict(
                    f"backup target {name} is in use by volumes ({', '.join(volumes[:5])}): change their backup schedules first"
                )
            return [DeleteObject(target), *_remove_default_plan(view, name)], None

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
                holders=self._locate_holders(view, placement, target_name) if placement else [],
                lineage=placement.lineage if placement else "",
                user_key=unseal_backup_key(self._context.vault, target).format() if target else "",
                supports_use_reserve=True,  # nodes of 0.8.0 require it
            )
        )

    def _locate_holders(self, view: StoreView, placement: VolumePlacement, target: str) -> Sequence[VolumeHolder]:
        holders = []
        for id, backed_up_at in list_backup_holders(placement, target).items():
            node = view.get(Node, id)
            fields = node_location_fields(self._context, node) if node else {"node_id": id, "host": id[:12]}
            holders.append(
                VolumeHolder(
                    node=NodeLocation(**fields),
                    backed_up_at=backed_up_at,
                    is_primary=id == placement.primary,
                    is_removed=node is None,
                )
            )
        return holders

    async def record_restore(self, request: web.Request) -> web.Response:
        """Make the restoring node the volume's primary. The old primary sets its own data aside when it comes back online."""
        body = await http.read_json(request, RestoredVolume)
        return await self._commit_and_respond(
            lambda view: (promote_restored_volume(view, body.volume, body.node_id), None)
        )


def _require_target(view: StoreView, name: str) -> BackupTarget:
    if (target := find_backup_target(view, name)) is None:
        raise NotFound(
            f"backup target {name!r} not found: list targets with `shoal volume target ls`", ("target", name)
        )
    return target


def _check_same_passphrase(target: Target, stored: str) -> None:
    """Raise Conflict if the key has another passphrase. Opening the repository verifies only its password."""
    if stored and parse_backup_key(target.key).passphrase not in ("", stored):
        raise Conflict(
            f"backup target {target.name} was not changed: the key may be outdated or incomplete, because its part after "
            f"`:cluster:` differs from the current one. Store the output of `shoal volume target key {target.name}`, and "
            "pass that, or only the password",
            field="Key",
        )


def _remove_default_plan(view: StoreView, target: str) -> Sequence[Change]:
    """Remove the cluster's backup plan if it came with the target. Raises Conflict if a user has scheduled backups to it."""
    cluster = next(iter(view.all(Cluster)), None)
    if cluster is None or cluster.backup_plan is None or cluster.backup_plan.schedule.to != target:
        return []
    if not cluster.backup_plan.is_default:
        raise Conflict(
            f"backup target {target} is in use by the cluster's backups: run `shoal cluster backup-schedule rm` first"
        )
    return [PutObject(replace(cluster, backup_plan=None, backup_status=ClusterBackupStatus()))]


def find_expected_backups(view: StoreView, reference: str) -> ExpectedBackups:
    """Return what the schedules save to the target with this name or repository."""
    if is_rehearsal(view):
        return ExpectedBackups()
    repository = mask_credentials(reference)
    names = {
        reference,
        *(target.spec.name for target in view.all(BackupTarget) if target.spec.repository == repository),
    }

    volumes = []
    for placement in view.all(VolumePlacement):
        schedule = placement.spec.backup
        if schedule and schedule.to in names and placement.primary and not placement.pending_removal:
            volumes.append(ScheduledVolume(name=placement.spec.name, lineage=placement.lineage, schedule=schedule))

    cluster_problem = ""
    for cluster in view.all(Cluster):
        if cluster.backup_plan and cluster.backup_plan.schedule.to in names:
            cluster_problem = describe_cluster_backup_problem(cluster, view.now)
    return ExpectedBackups(volumes=volumes, cluster_problem=cluster_problem)


def promote_restored_volume(view: StoreView, name: str, node_id: str) -> Sequence[Change]:
    """Return the changes that make `node_id` the primary of a restored volume. Raises Conflict."""
    check_restore_destination(view, name, node_id)
    placement = find_volume_placement(view, name)
    if placement is None:
        return []

    restored = mark_losses_restored(placement)
    if placement.primary != node_id:
        restored = choose_volume_data(view, restored, node_id)
    return [PutObject(restored)] if restored != placement else []


def check_restore_destination(view: StoreView, name: str, node_id: str) -> None:
    """Raise Conflict if the volume's primary is another node that is ready, or if the destination node is not ready."""
    placement, node = find_volume_placement(view, name), view.get(Node, node_id)
    if placement and placement.primary != node_id and is_node_ready(view, placement.primary):
        primary = describe_nodes(view, (placement.primary,))
        raise Conflict(
            f"the primary of volume {name} is {primary}: restore it on that node with --on and --rename-existing, "
            "or choose another name with --to",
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
