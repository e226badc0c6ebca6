"""Drives in-place restores: waits for the services to stop, has the node replace the data, and records the result.

The node replaces the data in one final step, at most once per restore. It abandons an attempt whose connection closes. A new leader
therefore repeats the request, and so does a cancellation, to learn whether it came too late.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec
import structlog
from msgspec.structs import replace

from common.errors import ShoalError, Unavailable
from common.model import Cluster, Target, VolumePlacement, VolumeState
from common.model.volume_restore import RESTORING, STOPPING, VolumeRestore
from manager.controllers.runner import Controller
from manager.stacks.volumes.volume_restore import find_restore_blockers, finish_restore, store_restore
from manager.state.vault import Vault
from manager.state.volumes.volume_restores import active_restores, find_restore
from manager.state.volumes.volumes import find_volume_placement, is_node_ready
from manager.store.base import Change, ObjectChange, Store, StoreView
from manager.store.retry import commit_with_retry

POLL_INTERVAL = 0.25  # seconds
RETRY_DELAY = 3.0  # seconds
RETRY_PERIOD = 120.0  # seconds for which an unreachable node or repository is retried
REPORT_TIMEOUT = 3.0  # seconds; the services stay stopped meanwhile

RestoreVolume = Callable[[VolumeRestore, Target, Callable[[int], Awaitable[None]]], Awaitable[None]]
log = structlog.get_logger()


class VolumeRestoreController(Controller):
    """The keys are restore IDs. `restore_volume` makes one attempt, and reports its progress in percent."""

    name = "volume restores"
    duty = None
    kinds = (Cluster,)
    max_concurrent = 64

    def __init__(self, store: Store, vault: Vault, restore_volume: RestoreVolume) -> None:
        self._store = store
        self._vault = vault
        self._restore_volume = restore_volume
        self._failing_since: dict[str, float] = {}

    def start(self, view: StoreView) -> Iterable[str]:
        return [restore.id for restore in active_restores(view)]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return sorted(_restore_ids(change.after) - _restore_ids(change.before))

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        restore = find_restore(view, key)
        if restore is None or not restore.is_active:
            return None

        if restore.state == STOPPING:
            if restore.canceled:
                await self._finish(restore, "the restore was canceled")
            elif not find_restore_blockers(view, restore):
                await self._update(key, state=RESTORING)
            return POLL_INTERVAL

        before = _find_reported_state(view, restore)
        try:
            await self._attempt(restore)
        except Unavailable as error:
            await self._record_interruption(restore, error)
            return RETRY_DELAY
        except ShoalError as error:
            await self._finish(restore, error.message)
        else:
            await self._wait_for_set_aside_data(restore, before)
            await self._finish(restore, "")
        return None

    async def _wait_for_set_aside_data(self, restore: VolumeRestore, before: VolumeState) -> None:
        """Wait until the node has reported the replaced data. Otherwise, an immediate revert would miss it, or choose older data."""
        if not before.epoch:  # the node had no data
            return

        events = self._store.watch([VolumePlacement])
        with suppress(TimeoutError):
            async with asyncio.timeout(REPORT_TIMEOUT):
                while _find_reported_state(self._store.view(), restore).preserved_volumes == before.preserved_volumes:
                    await anext(events)

    async def _attempt(self, restore: VolumeRestore) -> None:
        """Send the request to the node. Raises Unavailable if its result is unknown."""
        self._check_attempt_current(restore)
        target = msgspec.json.decode(self._vault.unseal(restore.id, restore.sealed_target), type=Target)
        request = asyncio.ensure_future(self._restore_volume(restore, target, partial(self._report, restore.id)))
        try:
            while not request.done():
                self._check_attempt_current(restore)
                await asyncio.wait([request], timeout=POLL_INTERVAL)
            request.result()
        finally:
            request.cancel()
            await asyncio.wait([request])

    def _check_attempt_current(self, restore: VolumeRestore) -> None:
        view = self._store.view()
        current = find_restore(view, restore.id)
        if current and current.canceled and not restore.canceled:
            self._failing_since.pop(restore.id, None)
            raise Unavailable("the restore is being canceled")
        if not is_node_ready(view, restore.node_id):
            raise Unavailable("the volume's node is unreachable")

    async def _record_interruption(self, restore: VolumeRestore, error: Unavailable) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._failing_since.setdefault(restore.id, now) < RETRY_PERIOD:
            await self._update(restore.id, error=error.message)
        else:
            hint = (
                f"If the node had already replaced the data, it has kept the previous data as {restore.volume}.before-N"
            )
            await self._finish(restore, f"{error.message}. {hint}")

    async def _report(self, id: str, percent: int) -> None:
        await self._update(id, percent=percent // 10 * 10, error="")

    async def _update(self, id: str, **fields: Any) -> None:
        def build(view: StoreView) -> Sequence[Change]:
            current = find_restore(view, id)
            if current is None or replace(current, **fields) == current:
                return []
            return [store_restore(view, replace(current, **fields))]

        await commit_with_retry(self._store, build, leading=True)

    async def _finish(self, restore: VolumeRestore, error: str) -> None:
        await commit_with_retry(self._store, lambda view: finish_restore(view, restore, error), leading=True)
        self._failing_since.pop(restore.id, None)
        if error:
            log.warning("failed to restore volume", volume=restore.volume, reason=error)


def _find_reported_state(view: StoreView, restore: VolumeRestore) -> VolumeState:
    placement = find_volume_placement(view, restore.volume)
    states = placement.states if placement else {}
    return states.get(restore.node_id, VolumeState())


def _restore_ids(cluster: object) -> set[str]:
    return {restore.id for restore in cluster.volume_restores} if isinstance(cluster, Cluster) else set()
