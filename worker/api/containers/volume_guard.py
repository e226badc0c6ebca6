"""Keeps a standalone container from mounting a stack's volume whose primary is another node. It would get an empty or outdated one.

1. If this node's last assignments make it the primary, no manager is needed.
2. Otherwise, a manager decides. A node only receives the placements that involve it.
3. If none responds, those assignments decide. A volume that they do not list may be mounted, as containers must work without a manager.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

import msgspec
import structlog

from common.errors import Conflict, ShoalError
from common.identity.client import RequestTimeout
from common.model import VolumePlacement
from common.protocol import volume_locations
from common.protocol.volume_locations import RemoteVolume, RemoteVolumeQuery
from worker.engine.container.record import MountPoint
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership

QUERY_TIMEOUT = 6.0  # seconds for all managers together
_MANAGER_TIMEOUT = RequestTimeout(total=4.0, connect=2.0)

log = structlog.get_logger()


class RemoteVolumeGuard:
    def __init__(
        self,
        membership: NodeMembership,
        manager: LocalManagerClient,
        find_placement: Callable[[str], VolumePlacement | None],
    ) -> None:
        self._membership = membership
        self._manager = manager
        self._find_placement = find_placement

    async def check_mounts(self, mounts: Iterable[MountPoint]) -> list[str]:
        """Raise Conflict for a volume that is on another node. Return a warning if no manager could confirm that there is none."""
        named = (point.name for point in mounts if point.type == "volume" and not point.anonymous)
        names = [name for name in named if self._find_known_primary(name) != self._membership.node_id]
        if not names or self._membership.is_standalone:
            return []

        try:
            remote = await self._query_manager(names)
        except (ShoalError, TimeoutError) as error:
            log.warning("no manager confirmed where volumes are", volumes=names, error=str(error))
            return self._check_without_manager(names)
        if remote:
            raise _remote_volume_error(remote[0].name, remote[0].node_name)
        return []

    def _find_known_primary(self, name: str) -> str | None:
        placement = self._find_placement(name)
        return placement.primary if placement and not placement.retired else None

    async def _query_manager(self, names: list[str]) -> list[RemoteVolume]:
        query = RemoteVolumeQuery(node_id=self._membership.node_id, volumes=names)
        async with asyncio.timeout(QUERY_TIMEOUT):
            response = await self._manager.call_any("POST", volume_locations.PATH, query, _MANAGER_TIMEOUT)
        return msgspec.json.decode(response, type=list[RemoteVolume])

    def _check_without_manager(self, names: list[str]) -> list[str]:
        for name in names:
            if primary := self._find_known_primary(name):
                raise _remote_volume_error(name, primary)
        return [f"no manager could confirm that no other node has the data of volume {', '.join(names)}"]


def _remote_volume_error(name: str, node: str) -> Conflict:
    return Conflict(
        f"cannot mount volume {name}, because its data is on node {node}: run the command on that node, "
        "or use `shoal compose run SERVICE COMMAND`, which runs next to the service's volumes",
        ("volume", name),
    )
