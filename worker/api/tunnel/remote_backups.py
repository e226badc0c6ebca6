"""Forwards backup operations, with the backup target's credentials, to the node that has the volume."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, NamedTuple, TypeVar

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import timestamp_json
from common.errors import Conflict, Forbidden, InvalidArgument, NoSpace, NotFound, ShoalError, Unavailable
from common.masking import mask_credentials
from common.model import EPOCH
from common.net.tunnel_api import NodeLocation
from common.protocol.backup_api import (
    BACKUP_SITE_PATH,
    BEGIN_RESTORE_PATH,
    EXPECTED_BACKUPS_PATH,
    RESTORED_STATUS,
    RESTORED_VOLUME_PATH,
    BackupSite,
    BackupSiteRequest,
    BeginRestoreRequest,
    ExpectedBackups,
    RestoredVolume,
    ScheduledVolume,
    VolumeHolder,
)
from common.responses.backups import RestoreIdJson, RestoreStartedJson
from common.settings import DaemonSettings
from worker.api.access.private_values import mask_failures
from worker.api.backups.backup_files import BackupFilesRequest
from worker.api.backups.backups import (
    VOLUMES_PATH,
    BackupRequest,
    BackupRequestBase,
    CheckBackupRepoRequest,
    ListBackupSnapshotsRequest,
    LocalBackupExecutor,
    RestoreVolumeRequest,
    SnapshotListing,
)
from worker.api.tunnel.fan_out import list_failures, list_nodes, query_nodes
from worker.api.tunnel.pool import NodeTunnelPool, TunnelNotServed
from worker.api.tunnel.remote_post import post_to_node
from worker.api.volume_usage import allows_remote_backup
from worker.engine.volume_users import VolumeUsers
from worker.membership.manager_api import LocalManagerClient
from worker.storage.backups.directories import (
    MissedBackup,
    NodeBackups,
    describe_missed_backup,
    find_missed_backup,
    merge_directories,
)
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.repository import ProgressMessages
from worker.storage.backups.restore_check import describe_missing_backup
from worker.storage.backups.scheduler import BackupScheduler
from worker.storage.backups.selection import find_restore_candidates, parse_restore_point
from worker.storage.backups.snapshots import BackupSnapshot, RestorePlan
from worker.storage.backups.targets import BackupTargetStore
from worker.volumes.local import LocalVolumeStore

R = TypeVar("R", bound=BackupRequestBase)
OTHER_NODE_TIMEOUT = 60.0  # seconds for another node to list the backups in its directory


class _RoutedRestore(NamedTuple):
    """Holds a restore's node (None for this one) and its request with the target's credentials."""

    node: NodeLocation | None
    request: RestoreVolumeRequest
    site: BackupSite
    warnings: Sequence[str] = ()
    missed_backup: str = ""  # the one of the warnings that names a newer backup


@dataclass(eq=False)
class BackupRouter:
    """Runs backup operations for this node's users on the appropriate node. Without a local manager, everything runs on this node."""

    local: LocalBackupExecutor
    targets: BackupTargetStore
    manager: LocalManagerClient
    pool: NodeTunnelPool
    local_node_id: Callable[[], str]
    scheduler: BackupScheduler

    async def back_up(self, request: BackupRequest) -> ProgressMessages:
        """Back up a volume. The error of a failed hook quotes its command and output, so it is masked."""
        messages = self._dispatch(request, "backup", self.local.back_up, request.volume, strict=True)
        try:
            async with aclosing(messages):
                async for message in messages:
                    yield await mask_failures(message, self.manager)
        except ShoalError as error:
            masked = await mask_failures({"error": error.message}, self.manager)
            error.message = masked["error"]
            raise

    async def restore(self, request: RestoreVolumeRequest) -> ProgressMessages:
        """Restore a volume and report it to the manager. If the volume's primary was lost, the restoring node becomes the primary."""
        name = request.to or request.volume
        node, request, _, warnings, _ = await self._route_restore(request, strict=False)
        is_restored = False  # another node reports its failure in a message
        async with aclosing(
            self._run_remotely(node, "restore", request) if node else self.local.restore(request)
        ) as messages:
            async for message in messages:
                for warning in warnings:  # only now, so that a refusal keeps its HTTP status
                    yield {"warning": warning}
                warnings = ()
                is_restored = is_restored or message.get("status") == RESTORED_STATUS
                yield message
        if is_restored and self.manager.has_local_manager:
            node_id = node.node_id if node else self.local_node_id()
            await self.manager.call("POST", RESTORED_VOLUME_PATH, RestoredVolume(volume=name, node_id=node_id))

    async def plan_restore(self, request: RestoreVolumeRequest) -> RestorePlan:
        return await self._plan_routed_restore(await self._route_restore(request, strict=request.keeps_name))

    async def _plan_routed_restore(self, routed: _RoutedRestore) -> RestorePlan:
        if routed.node is None:
            plan = await self.local.plan_restore(routed.request)
        else:
            posting = post_to_node(self.pool, routed.node, f"{VOLUMES_PATH}/restore/plan", routed.request)
            async with aclosing(posting) as lines:
                plan = msgspec.json.decode(b"".join([line async for line in lines]), type=RestorePlan)
        return replace(plan, warnings=[*routed.warnings, *plan.warnings], missed_backup=routed.missed_backup)

    async def _route_restore(self, request: RestoreVolumeRequest, *, strict: bool) -> _RoutedRestore:
        """Choose a restore's node. Raises NotFound if only a node that cannot run it has the backup."""
        site = await self._find_site(request, request.volume, strict=strict, restored=request.to or request.volume)
        node, request = self._apply_site(request, site)
        missed = None if request.operation else await self._find_missed_backup(node, request, site)
        if missed is None:
            return _RoutedRestore(node, request, site)

        holder = missed.holder.node
        if missed.is_only_match and missed.snapshot_id and not (request.keeps_name or request.on):
            notice = f"only node {holder.host} has this backup, so volume {request.to} is created there"
            return _RoutedRestore(*self._apply_site(request, replace(site, node=holder)), site, [notice])

        has_ready_primary = any(other.is_primary and other.node.address for other in site.holders)
        problem = describe_missed_backup(
            missed,
            request.volume,
            mask_credentials(request.target),
            replaces_primary=request.keeps_name and has_ready_primary,
        )
        if missed.is_only_match:
            raise NotFound(f"no matching snapshot of volume {request.volume}: {problem}", ("volume", request.volume))
        return _RoutedRestore(node, request, site, [problem], missed_backup=problem)

    async def _find_missed_backup(
        self, node: NodeLocation | None, request: RestoreVolumeRequest | BackupFilesRequest, site: BackupSite
    ) -> MissedBackup | None:
        """Return a backup in another node's directory that a restore on `node` would miss."""
        recorded = self._list_other_holders(node, request, site)
        everywhere = self._list_other_holders(node, request, await self._with_all_nodes(site))
        if not everywhere:
            return None

        origins = (node.node_id if node else self.local_node_id(), self.scheduler.backups.cluster_tag)
        query = parse_restore_point(request.at)._replace(node=request.node, lineage=site.lineage, origins=origins)
        listing = ListBackupSnapshotsRequest(
            target=request.target, key=request.key, full_target=request.full_target, volume=request.volume
        )
        own = await self._list_directory(node, listing)
        # Any other node may have an unrelated volume with the same name, so its backups are the last resort.
        holders = recorded if find_restore_candidates(own, query) else everywhere
        results = await self._list_directories([holder.node for holder in holders], listing)
        others = [_to_node_backups(holder, result) for holder, (_, result) in zip(holders, results, strict=True)]
        return find_missed_backup(own, others, query)

    async def _with_all_nodes(self, site: BackupSite) -> BackupSite:
        """Add the remaining nodes as holders, if the target is a directory that the whole cluster uses."""
        if site.target is None or not site.target.directory:
            return site
        recorded = {holder.node.node_id for holder in site.holders}
        nodes = [node for node in await list_nodes(self.manager) if node.node_id not in recorded]
        return replace(site, holders=[*site.holders, *(VolumeHolder(node=node, backed_up_at=EPOCH) for node in nodes)])

    def _list_other_holders(
        self, node: NodeLocation | None, request: BackupRequestBase, site: BackupSite
    ) -> list[VolumeHolder]:
        """Return the nodes other than `node` that may have their own repository for the request's target."""
        node_id = node.node_id if node else self.local_node_id()
        holders = [holder for holder in site.holders if holder.node.node_id != node_id]
        if holders and (request.full_target or self.targets.find(request.target)).directory:
            return holders
        return []

    async def _list_directories(
        self, nodes: Sequence[NodeLocation], request: ListBackupSnapshotsRequest, timeout: float = OTHER_NODE_TIMEOUT
    ) -> list[tuple[NodeLocation, Sequence[BackupSnapshot] | ShoalError]]:
        async def list_node(node: NodeLocation) -> Sequence[BackupSnapshot]:
            return await self._list_snapshots_on(*self._apply_site(request, BackupSite(node=node)))

        return await query_nodes(nodes, list_node, timeout)

    async def _list_directory(
        self, node: NodeLocation | None, request: ListBackupSnapshotsRequest
    ) -> Sequence[BackupSnapshot]:
        try:
            return await self._list_snapshots_on(node, request)
        except NotFound:  # the node has never saved a backup there
            return []

    async def begin_restore_in_place(self, request: RestoreVolumeRequest) -> RestoreStartedJson:
        """Check that the volume's node can read the backup, before any service stops. Then hand the restore to the managers."""
        self.manager.require_local_manager()
        if not request.volume or not request.keeps_name:
            raise InvalidArgument("an in-place restore keeps the volume's name: set Volume, and omit To")
        routed = await self._route_restore(request, strict=True)
        snapshot = await self._plan_routed_restore(routed)
        if snapshot.space_error:
            raise NoSpace(snapshot.space_error)
        node = routed.node
        request = routed.request

        target = request.full_target or self.targets.find(request.target)
        if request.key.strip() != target.key.strip():
            target = replace(target, key=request.key.strip() or target.key)
        node_id = node.node_id if node else self.local_node_id()
        body = BeginRestoreRequest(
            volume=request.volume,
            node_id=node_id,
            snapshot=snapshot.id,
            target=target,
            taken_at=snapshot.time,
            use_reserve=request.use_reserve,
        )
        begun: RestoreIdJson = msgspec.json.decode(await self.manager.call("POST", BEGIN_RESTORE_PATH, body))
        return {"ID": begun["ID"], "Time": timestamp_json(snapshot.time), "Warnings": snapshot.warnings}

    async def check_repository(self, request: CheckBackupRepoRequest) -> ProgressMessages:
        """Check a repository. A test restore also fails if a scheduled backup is missing or overdue."""
        volume = request.volume if request.target.startswith("/") else ""
        # Compare first, because a test restore can take longer than a schedule's interval.
        problems = await self._find_missing_backups(request) if request.restore else []
        for problem in problems:
            yield {"status": f"Failed: {problem}"}

        async with aclosing(self._dispatch(request, "check", self.local.check_repository, volume)) as messages:
            async for message in messages:
                yield message
        if problems:
            raise ShoalError(
                f"scheduled backups are missing or overdue: {'; '.join(problems)}. Run `shoal doctor` for the cause. If each "
                "node has its own repository, check one volume at a time with --on"
            )

    async def _find_missing_backups(self, request: CheckBackupRepoRequest) -> list[str]:
        expected = await self._fetch_expected_backups(request.target)
        problems = [] if request.volume else [expected.cluster_problem]
        if volumes := [item for item in expected.volumes if request.volume in ("", item.name)]:
            listing = ListBackupSnapshotsRequest(
                target=request.target, key=request.key, on=request.on, volume=request.volume
            )
            snapshots = await self._list_snapshots_on(*await self._choose_listing_node(listing))
            cluster_tag = self.scheduler.backups.cluster_tag
            problems += [describe_missing_backup(item, snapshots, cluster_tag, datetime.now(UTC)) for item in volumes]
        return sorted(filter(None, problems))

    async def _fetch_expected_backups(self, target: str) -> ExpectedBackups:
        """Return the schedules of the whole cluster or, without a local manager, those of this node's volumes."""
        name = next((item.name for item in self.targets.list() if item.repository == target), target)
        if self.manager.has_local_manager:
            response = await self.manager.call("POST", EXPECTED_BACKUPS_PATH, BackupSiteRequest(target=name))
            return msgspec.json.decode(response, type=ExpectedBackups)
        return ExpectedBackups(
            volumes=[
                ScheduledVolume(name=volume, lineage=status.lineage, schedule=plan)
                for volume, (plan, status) in self.scheduler.active_plans().items()
                if plan.to == name
            ]
        )

    async def list_snapshots(
        self, request: ListBackupSnapshotsRequest, node_timeout: float = OTHER_NODE_TIMEOUT
    ) -> SnapshotListing:
        """List a repository. A directory is a separate repository on each node, so list all that may have backups."""
        site = BackupSite()
        if not request.on:
            site = await self._with_all_nodes(await self._find_site(request, request.volume))
        _, with_target = self._apply_site(request, replace(site, node=None))
        nodes = [holder.node for holder in site.holders if not holder.is_removed]
        if not self._list_other_holders(None, with_target, site):
            return SnapshotListing(snapshots=await self._list_snapshots_on(*await self._choose_listing_node(request)))

        if all(node.node_id != self.local_node_id() for node in nodes):
            nodes.append(NodeLocation(node_id=self.local_node_id(), host=socket.gethostname()))
        results = await self._list_directories(nodes, with_target, node_timeout)
        listings = {node.node_id: result for node, result in results if not isinstance(result, ShoalError)}
        errors = [(node, result) for node, result in results if isinstance(result, ShoalError)]
        failures = [(node, error) for node, error in errors if not _is_missing_repository(error)]
        if not (listings or failures):
            raise errors[0][1]
        snapshots = await asyncio.to_thread(merge_directories, listings)
        return SnapshotListing(snapshots=snapshots, unreachable=list_failures(failures))

    async def _choose_listing_node(
        self, request: ListBackupSnapshotsRequest
    ) -> tuple[NodeLocation | None, ListBackupSnapshotsRequest]:
        return await self._choose_node(request, request.volume if request.target.startswith("/") else "")

    async def _list_snapshots_on(
        self, node: NodeLocation | None, request: ListBackupSnapshotsRequest
    ) -> list[BackupSnapshot]:
        if node is None:
            return [*(await self.local.list_snapshots(request)).snapshots]
        async with aclosing(post_to_node(self.pool, node, f"{VOLUMES_PATH}/snapshots", request)) as lines:
            return msgspec.json.decode(b"".join([line async for line in lines]), type=list[BackupSnapshot])

    async def locate_backup(self, request: BackupFilesRequest) -> tuple[NodeLocation | None, BackupFilesRequest]:
        """Return the node that reads a backup (None for this one), and the request with the target's credentials.

        For a directory, that is the node that has the backup. Raises Conflict if that node cannot be read.
        """
        site = await self._find_site(request, request.volume)
        node, request = self._apply_site(request, site)
        missed = None if request.on else await self._find_missed_backup(node, request, site)
        if missed is None:
            return node, request
        if not missed.snapshot_id:
            raise Conflict(
                f"the backup of volume {request.volume} that was taken at {timestamp_json(missed.time)} is in the directory of "
                f"node {missed.holder.node.host}, which cannot be read. To read another node's backups, pass --on NODE",
                ("volume", request.volume),
            )
        return self._apply_site(request, replace(site, node=missed.holder.node))

    async def _dispatch(
        self,
        request: R,
        operation: str,
        run_local: Callable[[R], ProgressMessages],
        volume: str,
        *,
        strict: bool = False,
    ) -> ProgressMessages:
        node, request = await self._choose_node(request, volume, strict=strict)
        async with aclosing(self._run_remotely(node, operation, request) if node else run_local(request)) as messages:
            async for message in messages:
                yield message

    async def _run_remotely(
        self, node: NodeLocation, operation: str, request: BackupRequestBase
    ) -> AsyncGenerator[dict[str, Any], None]:
        async with aclosing(post_to_node(self.pool, node, f"{VOLUMES_PATH}/{operation}", request)) as lines:
            async for line in lines:
                yield msgspec.json.decode(line, type=dict[str, Any])

    async def _choose_node(
        self, request: R, volume: str, *, strict: bool = False, restored: str = ""
    ) -> tuple[NodeLocation | None, R]:
        """Return the node to run on (None for this one) and the request with the target's credentials. Raises NotFound, Conflict."""
        return self._apply_site(request, await self._find_site(request, volume, strict=strict, restored=restored))

    async def _find_site(
        self, request: BackupRequestBase, volume: str, *, strict: bool = False, restored: str = ""
    ) -> BackupSite:
        """Ask the managers where an operation runs. Without an answer, the site is empty, which selects this node."""
        if request.on:
            self.manager.require_local_manager()
        elif not self.manager.has_local_manager:
            return BackupSite()
        lookup = BackupSiteRequest(
            volume=volume, node=request.on, target=request.target, strict=strict, restored=restored
        )
        try:
            return msgspec.json.decode(
                await self.manager.call("POST", BACKUP_SITE_PATH, lookup, wait=False), type=BackupSite
            )
        except Unavailable:
            if request.on:
                raise
            return BackupSite()

    def _apply_site(self, request: R, site: BackupSite) -> tuple[NodeLocation | None, R]:
        if site.target is not None:
            request = replace(request, target=site.target.name, full_target=site.target)
        elif site.target_name:
            request = replace(request, target=site.target_name)
        if site.node is None or site.node.node_id == self.local_node_id():
            return None, request
        return site.node, request if request.full_target else self._attach_credentials(request, site.node)

    def _attach_credentials(self, request: R, node: NodeLocation) -> R:
        """Attach the credentials of a target that only this node knows."""
        target = self.targets.find(request.target)
        if not (request.key or target.key):
            raise InvalidArgument(
                f"the operation runs on node {node.host}, which does not have the key of {request.target}: add a named "
                f"target with `shoal volume target add NAME {request.target}`, and use that name"
            )
        return replace(request, full_target=target)


def _is_missing_repository(error: ShoalError) -> bool:
    """Return whether the node has never saved a backup in the directory."""
    return isinstance(error, NotFound) and not isinstance(error, TunnelNotServed)


def _to_node_backups(holder: VolumeHolder, result: Sequence[BackupSnapshot] | ShoalError) -> NodeBackups:
    if not isinstance(result, ShoalError):
        return NodeBackups(holder, result)
    return NodeBackups(holder, [] if _is_missing_repository(result) else None)


def restore_in_place_route(router: BackupRouter) -> web.RouteDef:
    async def begin(request: web.Request) -> web.Response:
        """`POST /shoal/v1/volumes/restore/in-place`: Starts an [in-place restore](backups.md#restore-in-place), and returns its
        `ID`, with `Warnings` as for `…/restore/plan`. Takes the body of `…/volumes/restore`, without `To`.
        """
        body = await http.read_json(request, RestoreVolumeRequest)
        return http.json_response(await router.begin_restore_in_place(body))

    return web.post(f"{VOLUMES_PATH}/restore/in-place", begin)


class PeerBackupHandler(LocalBackupExecutor):
    """Runs backup operations for manager nodes. Only service volumes can be backed up, unless `--managers-reach all` is set."""

    def __init__(
        self,
        backups: BackupOperations,
        settings: DaemonSettings,
        volumes: LocalVolumeStore,
        users: VolumeUsers,
    ) -> None:
        super().__init__(backups)
        self._settings = settings
        self._volumes = volumes
        self._users = users

    def back_up(self, request: BackupRequest) -> ProgressMessages:
        if not allows_remote_backup(self._settings, self._users, self._volumes.get(request.volume)):
            raise Forbidden(
                f"volume {request.volume} does not belong to a service: run the backup on the node that has the volume"
            )
        return super().back_up(require_credentials(request))

    def restore(self, request: RestoreVolumeRequest) -> ProgressMessages:
        return super().restore(require_credentials(request))

    async def plan_restore(self, request: RestoreVolumeRequest) -> RestorePlan:
        return await super().plan_restore(require_credentials(request))

    def check_repository(self, request: CheckBackupRepoRequest) -> ProgressMessages:
        return super().check_repository(require_credentials(request))

    async def list_snapshots(self, request: ListBackupSnapshotsRequest) -> SnapshotListing:
        return await super().list_snapshots(require_credentials(request))


def require_credentials(request: R) -> R:
    """Reject a request without credentials: other nodes are not allowed to use the targets stored on this node."""
    if request.full_target is None:
        raise Forbidden("missing backup target credentials: the forwarding node must send them")
    return request
