"""Simulates one node's part in replicating the store's volume. Its content is the index of the newest write."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import NamedTuple

from common.aio.timeouts import wait_event
from common.errors import Unavailable
from common.model import EPOCH, VolumePlacement, VolumeState
from common.model.volume_placement import MOVE_READY, VolumeMoveReport
from tests.simulation.disturbances.application import STORE, VOLUME
from tests.simulation.disturbances.containers import Runtime
from worker.storage.fencing.lease import VolumeLease
from worker.storage.fencing.peer_lease_server import VolumePeerLeaseServer
from worker.storage.replication.schedule import sync_interval


class Snapshot(NamedTuple):
    """`taken_at` is EPOCH on the primary."""

    epoch: int = 0
    head: int = -1
    taken_at: datetime = EPOCH


class NodeVolume:
    """`reach` returns another node's volume once its daemon responds, and raises OSError. `on_change` follows each new state."""

    def __init__(
        self,
        runtime: Runtime,
        lease: VolumeLease,
        promises: VolumePeerLeaseServer,
        wall_time: Callable[[], datetime],
        reach: Callable[[str], Awaitable[NodeVolume]],
        on_change: Callable[[], None],
        stored: Snapshot,
    ) -> None:
        self.data = stored
        self.state = VolumeState()
        self._placement: VolumePlacement | None = None
        self._has_assignments = False
        self._runtime = runtime
        self._lease = lease
        self._promises = promises
        self._wall_time = wall_time
        self._reach = reach
        self._on_change = on_change
        self._handoff_count = 0
        self.was_contacted = False  # by the primary, since this daemon started
        self._runs_periodic_syncs = True
        self._wake = asyncio.Event()

    @property
    def is_primary(self) -> bool:
        return self.data.epoch > 0 and self.data.taken_at == EPOCH

    @property
    def is_replica(self) -> bool:
        return self.data.taken_at != EPOCH

    @property
    def admits_tasks(self) -> bool:
        placement = self._placement
        if placement is None or placement.closed or placement.primary != self._runtime.host:
            return False
        return self.is_primary and self.data.epoch == placement.epoch

    def set_placement(self, placement: VolumePlacement | None) -> None:
        if placement != self._placement or not self._has_assignments:
            self._has_assignments = True
            self._placement = placement
            self._wake.set()

    def on_writer_exit(self) -> None:
        self._wake.set()

    async def run(self) -> None:
        while True:
            self._wake.clear()
            placement = self._placement
            if placement is not None and placement.primary == self._runtime.host and self._runs_periodic_syncs:
                await self._act_as_primary(placement)
                await wait_event(sync_interval(placement.spec), self._wake)
                continue

            if self._has_assignments and self._runs_periodic_syncs:
                self._drop_obsolete_data(placement)
            await self._wake.wait()

    def _drop_obsolete_data(self, placement: VolumePlacement | None) -> None:
        is_replica = placement is not None and self._runtime.host in placement.replicas and not self.is_primary
        if not is_replica and not self._runtime.running(STORE):
            self.data = Snapshot()
            self._handoff_count = 0
        self.report()

    async def _act_as_primary(self, placement: VolumePlacement) -> None:
        if not self.is_primary or self.data.epoch != placement.epoch:
            await self._promises.wait_until_promotable(VOLUME)
            self.data = Snapshot(placement.epoch, self.data.head)
            self._runtime.changed.notify()
        self.report()

        if placement.replicas:
            await self._lease.wait_for_first_ack()
            await asyncio.gather(*(self._sync(placement, node_id) for node_id in placement.replicas))
            self.report()

    async def _sync(self, placement: VolumePlacement, node_id: str) -> None:
        await asyncio.to_thread(lambda: None)  # waits for the disk
        is_final = placement.closed and not self._runtime.running(STORE)
        snapshot = self.data._replace(taken_at=self._wall_time())
        if await self._send(snapshot, node_id) and is_final and node_id == placement.move_target:
            self._handoff_count = placement.close_count

    # -- what `HostShutdown` calls on the replicator

    def stop_periodic_syncs(self) -> None:
        self._runs_periodic_syncs = False

    def replicated_volume_names(self) -> list[str]:
        placement = self._placement
        is_replicated = placement is not None and placement.primary == self._runtime.host and placement.replicas
        return [VOLUME] if is_replicated and self.is_primary else []

    async def sync_stopped_volume(self, name: str) -> datetime:
        assert self._placement is not None
        snapshot = self.data._replace(taken_at=self._wall_time())
        updated = await asyncio.gather(*(self._send(snapshot, node_id) for node_id in self._placement.replicas))
        if not any(updated):
            raise Unavailable("no replica was updated")
        return snapshot.taken_at

    # -- transfers

    async def _send(self, snapshot: Snapshot, node_id: str) -> bool:
        """Return whether the node has stored the snapshot."""
        try:
            replica = await self._reach(node_id)
        except OSError:
            return False
        return replica._receive(self._runtime.host, snapshot)

    def _receive(self, sender: str, snapshot: Snapshot) -> bool:
        placement = self._placement
        if placement is None or placement.primary != sender or placement.epoch != snapshot.epoch or self.is_primary:
            return False
        self.data = snapshot
        self.was_contacted = True
        self.report()
        return True

    def report(self) -> None:
        placement = self._placement
        move = None
        if placement is not None and placement.move_target and self.is_primary:
            move = VolumeMoveReport.for_placement(placement, MOVE_READY)

        state = VolumeState(
            epoch=self.data.epoch,
            taken_at=self.data.taken_at,
            handoff_count=self._handoff_count,
            move=move,
            restarted=self.is_replica and not self.was_contacted,
            promise_seconds=self._promises.promise_durations().get(VOLUME, 0) if self.is_replica else 0,
        )
        if state != self.state:
            self.state = state
            self._on_change()
