"""Routes backup operations for any volume in the cluster to the node that has it, along with the backup target's credentials."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.errors import Forbidden, InvalidArgument, Unavailable
from common.net.tunnel_api import NodeLocation
from common.protocol.backup_api import (
    BACKUP_SITE_PATH,
    RESTORED_VOLUME_PATH,
    BackupSite,
    BackupSiteRequest,
    RestoredVolume,
)
from worker.api.backups import (
    VOLUMES_PATH,
    BackupRequest,
    BackupRequestBase,
    CheckRequest,
    LocalBackupExecutor,
    ProgressMessages,
    RestoreRequest,
    SnapshotsRequest,
)
from worker.api.tunnel.pool import TunnelPool
from worker.api.tunnel.remote_post import post_to_node
from worker.engine.container.container import TASK_LABEL
from worker.host.node import Engine
from worker.membership.manager_api import ManagerApi
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.targets import TargetStore

R = TypeVar("R", bound=BackupRequestBase)


class BackupRouter:
    """Runs backup operations for this node's users on the appropriate node. Without a local manager, everything runs on this node."""

    def __init__(
        self,
        here: LocalBackupExecutor,
        targets: TargetStore,
        manager: ManagerApi,
        pool: TunnelPool,
        own: Callable[[], str],
    ) -> None:
        self._local = here
        self._targets = targets
        self._manager = manager
        self._pool = pool
        self._local_node_id = own

    def back_up(self, asked: BackupRequest) -> ProgressMessages:
        return self._dispatch(asked, "backup", self._local.back_up, asked.volume, strict=True)

    async def restore(self, asked: RestoreRequest) -> ProgressMessages:
        """Restore a volume and report it to the manager. If the volume's primary was lost, the restoring node becomes the primary."""
        name = asked.to or asked.volume
        place, asked = await self._choose_node(asked, asked.volume, restored=name)
        async with aclosing(
            self._run_remotely(place, "restore", asked) if place else self._local.restore(asked)
        ) as messages:
            async for message in messages:
                yield message
        if self._manager.has_local_manager:
            node_id = place.node_id if place else self._local_node_id()
            await self._manager.call("POST", RESTORED_VOLUME_PATH, RestoredVolume(volume=name, node_id=node_id))

    def check(self, asked: CheckRequest) -> ProgressMessages:
        return self._dispatch(asked, "check", self._local.check, "")

    async def snapshots(self, asked: SnapshotsRequest) -> Any:
        place, asked = await self._choose_node(asked, asked.volume if asked.target.startswith("/") else "")
        if place is None:
            return await self._local.snapshots(asked)
        async with aclosing(post_to_node(self._pool, place, f"{VOLUMES_PATH}/snapshots", asked)) as lines:
            return msgspec.json.decode(b"".join([line async for line in lines]))

    async def _dispatch(
        self, asked: R, what: str, here: Callable[[R], ProgressMessages], volume: str, *, strict: bool = False
    ) -> ProgressMessages:
        place, asked = await self._choose_node(asked, volume, strict=strict)
        async with aclosing(self._run_remotely(place, what, asked) if place else here(asked)) as messages:
            async for message in messages:
                yield message

    async def _run_remotely(
        self, place: NodeLocation, what: str, asked: BackupRequestBase
    ) -> AsyncGenerator[dict[str, Any], None]:
        async with aclosing(post_to_node(self._pool, place, f"{VOLUMES_PATH}/{what}", asked)) as lines:
            async for line in lines:
                yield msgspec.json.decode(line, type=dict[str, Any])

    async def _choose_node(
        self, asked: R, volume: str, *, strict: bool = False, restored: str = ""
    ) -> tuple[NodeLocation | None, R]:
        """Return the node to run on (None for this one) and the request with the target's credentials. Raises NotFound, Conflict."""
        if asked.on:
            self._manager.require_local_manager()
        elif not self._manager.has_local_manager:
            return None, asked
        work = BackupSiteRequest(volume=volume, node=asked.on, target=asked.target, strict=strict, restored=restored)
        try:
            site = msgspec.json.decode(
                await self._manager.call("POST", BACKUP_SITE_PATH, work, wait=False), type=BackupSite
            )
        except Unavailable:
            if asked.on:
                raise
            return None, asked
        if site.target is not None:
            asked = replace(asked, target=site.target.name, account=site.target)
        if site.place is None or site.place.node_id == self._local_node_id():
            return None, asked
        return site.place, asked if asked.account else self._attach_credentials(asked, site.place)

    def _attach_credentials(self, asked: R, place: NodeLocation) -> R:
        """Attach the credentials of a target that only this node knows."""
        target = self._targets.find(asked.target)
        if not (asked.key or target.key):
            raise InvalidArgument(
                f"node {place.host} does the work, and does not know the key of {asked.target}: give the place a name by "
                f"`shoal volume target add NAME {asked.target}`, and use that"
            )
        return replace(asked, account=target)


class PeerBackupHandler(LocalBackupExecutor):
    """Runs backup operations for manager nodes. Only service volumes can be backed up, unless `--managers-reach all` is set."""

    def __init__(self, backups: BackupOperations, engine: Engine) -> None:
        super().__init__(backups)
        self._engine = engine

    def back_up(self, asked: BackupRequest) -> ProgressMessages:
        if not self._is_accessible(asked.volume):
            raise Forbidden(f"volume {asked.volume} is of no service: it is saved on its own node only")
        return super().back_up(_require_credentials(asked))

    def restore(self, asked: RestoreRequest) -> ProgressMessages:
        return super().restore(_require_credentials(asked))

    def check(self, asked: CheckRequest) -> ProgressMessages:
        return super().check(_require_credentials(asked))

    async def snapshots(self, asked: SnapshotsRequest) -> Any:
        return await super().snapshots(_require_credentials(asked))

    def _is_accessible(self, name: str) -> bool:
        if self._engine.settings.managers_reach == "all" or STACK_LABEL in (
            self._engine.volumes.get(name).labels or {}
        ):
            return True
        tasks = (container for container in self._engine.containers.list() if TASK_LABEL in container.labels)
        return any(point.name == name for container in tasks for point in container.record.mounts)


def _require_credentials(asked: R) -> R:
    """Reject a request without credentials, because this node's own targets are reserved for its own users."""
    if asked.account is None:
        raise Forbidden("a target's account is missing: it comes from the node that was asked")
    return asked
