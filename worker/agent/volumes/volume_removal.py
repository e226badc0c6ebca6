"""Removes volumes at the cluster's request, and lists the remaining ones for the managers.

A request waits for the containers of tasks, which the cluster removes. If a standalone container mounts the volume, the node declines
the request for good. Otherwise recreating that container, perhaps weeks later, would delete its data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime

import structlog
from msgspec.structs import replace

from common.aio.duties import attempt_duty, duty_ledger
from common.aio.timeouts import wait_event
from common.compose.names import STACK_LABEL, anonymous_volume_pattern
from common.errors import Conflict, NotFound, ShoalError
from common.ids import options_fingerprint
from common.model import NodeDescription, Volume
from common.model.duty import Duty
from common.preview_data import read_preview_id
from common.protocol.wire import Assignments
from common.specs.anonymous_volumes import parse_requested_slots, service_anonymous_volume_pattern
from common.volume_retention import is_deleted_with_slots
from worker.agent.volumes.slot_volume_retention import read_slot_volume
from worker.engine.container.container import SERVICE_NAME_LABEL
from worker.volumes.base import ANONYMOUS_LABEL, DECLINED_REMOVAL_LABEL, VolumeInfo
from worker.volumes.local import LocalVolumeStore

log = structlog.get_logger()
# managers refuse a node whose description is too large
MAX_REPORTED_VOLUMES, MAX_TOTAL_NAME_LENGTH = (
    1000,
    64 << 10,
)
RETRY_DELAY = 1.0  # seconds, for volumes that are in use


class VolumeRemover:
    """Processes volume removal requests. `completed_ids` lists the requests fulfilled on this node, for the managers."""

    def __init__(
        self,
        volumes: LocalVolumeStore,
        node_id: Callable[[], str],
        has_standalone_container: Callable[[str], bool] = lambda name: False,
    ) -> None:
        self.completed_ids: tuple[str, ...] = ()
        self._volumes = volumes
        self._node_id = node_id
        self._has_standalone_container = has_standalone_container
        self._cached_listing: Sequence[VolumeInfo] = ()  # cache key for the next three fields, which are read often
        self._volume_names: list[str] | None = []
        self._stack_names: list[str] = []
        self._option_digests: dict[str, str] | None = {}
        self._requests: Mapping[str, Volume] = {}
        self._changed = asyncio.Event()

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        if confirmed and assignments.volumes is not self._requests:
            self._requests = assignments.volumes
            self._changed.set()

    def describe(self, node: NodeDescription) -> NodeDescription:
        self._refresh_cache()
        return replace(
            node,
            removed_volumes=[*self.completed_ids],
            volumes=self._volume_names,
            volume_stacks=self._stack_names,
            volume_fingerprints=self._option_digests,
        )

    def _refresh_cache(self) -> None:
        if (volumes := self._volumes.list()) is self._cached_listing:
            return
        names = [volume.name for volume in volumes if ANONYMOUS_LABEL not in (volume.labels or {})]
        digests = {volume.name: options_fingerprint(volume.options) for volume in volumes if volume.options}
        fits = len(names) <= MAX_REPORTED_VOLUMES and sum(map(len, names)) <= MAX_TOTAL_NAME_LENGTH
        self._volume_names, self._option_digests = (names, digests) if fits else (None, None)
        self._stack_names = sorted({stack for volume in volumes if (stack := (volume.labels or {}).get(STACK_LABEL))})
        self._cached_listing = volumes

    async def run(self) -> None:
        while True:
            self._changed.clear()
            is_done = await self.process_requests()
            if is_done:
                duty_ledger().retain(Duty.VOLUME_CLEANUP, ())
            await wait_event(None if is_done else RETRY_DELAY, self._changed)

    async def process_requests(self) -> bool:
        """Attempt each removal request once, and return whether all of them are fulfilled."""
        # worker/agent/preview_removal.py handles the requests of previews.
        removals = {id: each for id, each in self._requests.items() if not read_preview_id(each.spec.labels)}
        self.completed_ids = tuple([id for id, removal in removals.items() if await self._try_fulfill(removal)])
        return len(self.completed_ids) == len(removals)

    async def _try_fulfill(self, removal: Volume) -> bool:
        return all([await self._try_remove(name, removal) for name in self._select_volumes(removal)])

    def _select_volumes(self, removal: Volume) -> list[str]:
        volumes = self._volumes.list()
        if slots := parse_requested_slots(removal.spec, self._node_id()):
            return [volume.name for volume in volumes if is_deleted_with_slots(read_slot_volume(volume), slots)]
        if removal.spec.name.endswith("*"):
            return [volume.name for volume in volumes if removal.spec.name in _anonymous_patterns(volume)]
        return [removal.spec.name]

    async def _try_remove(self, name: str, removal: Volume) -> bool:
        """Remove the volume; return False to retry. Keep it if it belongs to another stack or is newer than the request."""
        try:
            async with attempt_duty(Duty.VOLUME_CLEANUP, name):
                return await self._remove_if_unused(name, removal)
        except (ShoalError, OSError) as error:
            log.warning("failed to remove volume, retrying", volume=name, error=str(error))
            return False

    async def _remove_if_unused(self, name: str, removal: Volume) -> bool:
        try:
            if _matches_request(self._volumes.get(name), removal):
                await self._volumes.remove(name)
        except NotFound:
            return True
        except Conflict:
            if not self._has_standalone_container(name):
                return False
            log.warning("keeping a volume that a standalone container mounts", volume=name)
            await self._volumes.update_labels(name, {DECLINED_REMOVAL_LABEL: removal.created_at.isoformat()})
        return True


def _anonymous_patterns(volume: VolumeInfo) -> tuple[str, ...]:
    """Return the patterns that select the volume if it is anonymous: that of its stack, and that of its service."""
    labels = volume.labels or {}
    if ANONYMOUS_LABEL not in labels:
        return ()
    stack_pattern = anonymous_volume_pattern(labels.get(STACK_LABEL, ""))
    return stack_pattern, service_anonymous_volume_pattern(labels.get(SERVICE_NAME_LABEL, ""))


def _matches_request(volume: VolumeInfo, removal: Volume) -> bool:
    """Return whether the request applies to this volume. A request without a stack matches a volume of any stack."""
    stack = removal.spec.labels.get(STACK_LABEL)
    same_stack = stack is None or (volume.labels or {}).get(STACK_LABEL) == stack
    is_older = datetime.fromisoformat(volume.created_at) <= removal.created_at
    return same_stack and is_older and not _has_declined(volume, removal)


def _has_declined(volume: VolumeInfo, removal: Volume) -> bool:
    """A request lasts until all nodes have confirmed it, so this node may see it again after the container was removed."""
    try:
        return removal.created_at <= datetime.fromisoformat((volume.labels or {})[DECLINED_REMOVAL_LABEL])
    except (KeyError, TypeError, ValueError):  # users can set any label
        return False
