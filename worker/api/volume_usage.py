"""Reports this node's volumes to manager nodes: who mounts them, their sizes and their last backups."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from aiohttp import web

from common.api import http
from common.compose.names import STACK_LABEL
from common.protocol.volume_usage import NODE_VOLUMES_PATH, MountingContainer, NodeVolume
from common.settings import DaemonSettings
from worker.engine.container.container import SERVICE_LABEL, SERVICE_NAME_LABEL, TASK_LABEL, Container
from worker.engine.volume_users import VolumeUsers
from worker.storage.backups.latest import LatestBackups
from worker.volumes.base import ANONYMOUS_LABEL, VolumeInfo
from worker.volumes.local import LocalVolumeStore
from worker.volumes.sizes import VolumeSizeMeter

SIZE_WAIT_TIMEOUT = 1.0  # seconds; a slower measurement appears in a later response


@dataclass(eq=False)
class NodeVolumeEndpoints:
    settings: DaemonSettings
    volumes: LocalVolumeStore
    users: VolumeUsers
    sizes: VolumeSizeMeter
    latest_backups: LatestBackups
    is_of_removed_preview: Callable[[VolumeInfo], bool]

    def routes(self) -> list[web.RouteDef]:
        return [web.get(NODE_VOLUMES_PATH, self._list)]

    async def _list(self, request: web.Request) -> web.Response:
        if http.query_bool(request, "sizes"):
            await self.sizes.refresh(SIZE_WAIT_TIMEOUT)

        name = request.query.get("name", "")
        selected = [volume for volume in self.volumes.list() if name in ("", volume.name)]
        return http.json_response([await self._describe(volume) for volume in selected])

    async def _describe(self, volume: VolumeInfo) -> NodeVolume:
        record = self.volumes.epoch_records().get(volume.name)
        set_aside_at = None
        if record and record.original_name:
            set_aside_at = await asyncio.to_thread(self.volumes.read_set_aside_time, volume.name)

        return NodeVolume(
            name=volume.name,
            is_anonymous=ANONYMOUS_LABEL in (volume.labels or {}),
            containers=[*map(_describe_container, self.users.list_containers(volume.name))],
            size=self.sizes.find_size(volume),
            backed_up_at=self.latest_backups.find_time(volume.name),
            set_aside_at=set_aside_at,
            allows_remote_backup=allows_remote_backup(self.settings, self.users, volume),
            is_of_removed_preview=self.is_of_removed_preview(volume),
        )


def allows_remote_backup(settings: DaemonSettings, users: VolumeUsers, volume: VolumeInfo) -> bool:
    """Return whether a manager node is allowed to read the volume, which it could also do by starting a service."""
    if settings.managers_reach == "all" or STACK_LABEL in (volume.labels or {}):
        return True
    return users.has_task_container(volume.name)


def _describe_container(container: Container) -> MountingContainer:
    name = container.name.removeprefix("/")
    if TASK_LABEL not in container.labels:
        return MountingContainer(id=container.id, name=name)
    return MountingContainer(
        id=container.id,
        name=name,
        service_id=container.labels.get(SERVICE_LABEL, ""),
        service_name=container.labels.get(SERVICE_NAME_LABEL, ""),
    )
