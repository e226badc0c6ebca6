"""Simulates one node's part in replicating the store's volumes. The content of each is the index of the newest write."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from common.aio.timeouts import wait_event
from common.errors import Unavailable
from common.model import EPOCH, VolumePlacement, VolumeState
from common.model.volume_placement import MOVE_READY, VolumeMoveReport
from tests.simulation.disturbances.application import STORE, VOLUME
from tests.simulation.disturbances.containers import Runtime
from tests.simulation.disturbances.processes import ProcessLoop
from worker.storage.fencing.lease import VolumeLease
from worker.storage.fencing.peer_lease_server import VolumePeerLeaseServer
from worker.storage.replication.lag import LAG_POLL_INTERVAL, ReplicaLagTracker
from worker.storage.replication.reachability import PROBE_INTERVAL

SYNC_INTERVAL = 5.0  # seconds, as for volumes whose syncs are not cheap


class Snapshot(NamedTuple):
    """`taken_at` is EPOCH on the primary."""

    epoch: int = 0
    head: int = -1
    taken_at: datetime = EPOCH


class NodeVolume:
    """Holds what a node has of one volume."""

    def __init__(self, name: str, host: str, stored: Snapshot) -> None:
        self.name = name
        self.data = stored
        self.placement: VolumePlacement | None = None
        self.lags = ReplicaLagTracker()
        self.handoff_count = 0
        self.was_contacted = False  # by the primary, since this daemon started
        self._host = host

    @property
    def is_primary(self) -> bool:
        return self.data.epoch > 0 and self.data.taken_at == EPOCH

    @property
    def is_replica(self) -> bool:
        return self.data.taken_at != EPOCH

    @property
    def own_placement(self) -> VolumePlacement | None:
        """Return the placement if it makes this node the primary."""
        return self.placement if self.placement and self.placement.primary == self._host else None

    @property
    def admits_tasks(self) -> bool:
        placement = self.own_placement
        return placement is not None and not placement.closed and self.is_primary and self.data.epoch == placement.epoch

    def accepts(self, sender: str, snapshot: Snapshot) -> bool:
        placement = self.placement
        if placement is None or self._host not in placement.replicas or self.is_primary:
            return False
        return placement.primary == sender and placement.epoch == snapshot.epoch

    def build_state(self, promise_seconds: int) -> VolumeState:
        move = None
        if self.placement is not None and self.placement.move_target and self.is_primary:
            move = VolumeMoveReport.for_placement(self.placement, MOVE_READY)
        return VolumeState(
            epoch=self.data.epoch,
            taken_at=self.data.taken_at,
            handoff_count=self.handoff_count,
            move=move,
            restarted=self.is_replica and not self.was_contacted,
            promise_seconds=promise_seconds if self.is_replica else 0,
            replica_lags=self.lags.report if self.is_primary else {},
        )


class NodeVolumes:
    """Syncs the volumes together. `reach` returns another node's once its daemon responds, and raises OSError.

    `stored` holds the data by volume name. `on_change` follows each change to `states`.
    """

    def __init__(
        self,
        loop: ProcessLoop,
        runtime: Runtime,
        lease: VolumeLease,
        promises: VolumePeerLeaseServer,
        reach: Callable[[str], Awaitable[NodeVolumes]],
        on_change: Callable[[], None],
        stored: Mapping[str, Snapshot],
    ) -> None:
        self.by_name = {name: NodeVolume(name, runtime.host, data) for name, data in stored.items()}
        self.first = self.by_name[VOLUME]
        self.states = dict.fromkeys(stored, VolumeState())
        self._volumes = [*self.by_name.values()]
        self._has_assignments = False
        self._loop = loop
        self._runtime = runtime
        self._lease = lease
        self._promises = promises
        self._reach = reach
        self._on_change = on_change
        self._unreachable: set[str] = set()
        self._runs_periodic_syncs = True
        self._wake = asyncio.Event()

    @property
    def admits_tasks(self) -> bool:
        return all(volume.admits_tasks for volume in self._volumes)

    def set_placements(self, placements: Iterable[VolumePlacement]) -> None:
        by_name = {placement.spec.name: placement for placement in placements}
        for volume in self._volumes:
            if by_name.get(volume.name) != volume.placement or not self._has_assignments:
                volume.placement = by_name.get(volume.name)
                volume.lags.set_placement(volume.own_placement, self._loop.now, self._loop.wall_time())
                self._wake.set()
        self._has_assignments = True

    def on_writer_exit(self) -> None:
        self._wake.set()

    async def run(self) -> None:
        while True:
            self._wake.clear()
            own = {volume: placement for volume in self._volumes if (placement := volume.own_placement)}
            if self._has_assignments and self._runs_periodic_syncs:
                self._drop_obsolete_data(volume for volume in self._volumes if volume not in own)
            if own and self._runs_periodic_syncs:
                await self._act_as_primary(own)
                is_probing = any(self._unreachable.intersection(placement.replicas) for placement in own.values())
                await wait_event(PROBE_INTERVAL if is_probing else SYNC_INTERVAL, self._wake)
            else:
                await self._wake.wait()

    async def poll_lags(self) -> None:
        while True:
            await asyncio.sleep(LAG_POLL_INTERVAL)
            for volume in self._volumes:
                if placement := volume.own_placement:
                    unreachable = self._unreachable.intersection(placement.replicas)
                    wall_time = self._loop.wall_time()
                    volume.lags.update(placement, self._loop.now, wall_time, unreachable=unreachable, failed=())
                    self.report()

    def _drop_obsolete_data(self, volumes: Iterable[NodeVolume]) -> None:
        for volume in volumes:
            placement = volume.placement
            is_replica = placement is not None and self._runtime.host in placement.replicas and not volume.is_primary
            if not is_replica and not self._runtime.running(STORE):
                volume.data = Snapshot()
                volume.handoff_count = 0
            self.report()

    async def _act_as_primary(self, own: Mapping[NodeVolume, VolumePlacement]) -> None:
        for volume, placement in own.items():
            if not volume.is_primary or volume.data.epoch != placement.epoch:
                await self._promises.wait_until_promotable(volume.name)
                volume.data = Snapshot(placement.epoch, volume.data.head)
                self._runtime.changed.notify()
        self.report()

        if node_ids := sorted({node_id for placement in own.values() for node_id in placement.replicas}):
            await self._lease.wait_for_first_ack()
            await asyncio.gather(*(self._sync(own, node_id) for node_id in node_ids))
            self.report()

    async def _sync(self, own: Mapping[NodeVolume, VolumePlacement], node_id: str) -> None:
        volumes = [volume for volume, placement in own.items() if node_id in placement.replicas]
        started = self._loop.now
        for volume in volumes:
            volume.lags.record_attempt([node_id], started)
        await asyncio.to_thread(lambda: None)  # waits for the disk
        is_stopped = not self._runtime.running(STORE)
        if not await self._send(self._take_snapshots(volumes), node_id):
            return

        for volume in volumes:
            placement = own[volume]
            volume.lags.record_success([node_id], started, None)
            if is_stopped and placement.closed and node_id == placement.move_target:
                volume.handoff_count = placement.close_count

    def _take_snapshots(self, volumes: Sequence[NodeVolume]) -> dict[str, Snapshot]:
        return {volume.name: volume.data._replace(taken_at=self._loop.wall_time()) for volume in volumes}

    # -- what `HostShutdown` calls on the replicator

    def stop_periodic_syncs(self) -> None:
        self._runs_periodic_syncs = False

    def replicated_volume_names(self) -> list[str]:
        primaries = (volume for volume in self._volumes if volume.is_primary)
        return [volume.name for volume in primaries if volume.own_placement and volume.own_placement.replicas]

    async def sync_stopped_volume(self, name: str) -> datetime:
        volume = self.by_name[name]
        assert volume.placement is not None
        snapshots = self._take_snapshots([volume])
        updated = await asyncio.gather(*(self._send(snapshots, node_id) for node_id in volume.placement.replicas))
        if not any(updated):
            raise Unavailable("no replica was updated")
        return snapshots[name].taken_at

    # -- transfers

    async def _send(self, snapshots: Mapping[str, Snapshot], node_id: str) -> bool:
        """Return whether the node has stored the snapshots."""
        try:
            replica = await self._reach(node_id)
        except OSError:
            self._unreachable.add(node_id)
            return False
        self._unreachable.discard(node_id)
        return replica._receive(self._runtime.host, snapshots)

    def _receive(self, sender: str, snapshots: Mapping[str, Snapshot]) -> bool:
        if not all(self.by_name[name].accepts(sender, snapshot) for name, snapshot in snapshots.items()):
            return False
        for name, snapshot in snapshots.items():
            self.by_name[name].data = snapshot
            self.by_name[name].was_contacted = True
        self.report()
        return True

    def report(self) -> None:
        promises = self._promises.promise_durations()
        states = {volume.name: volume.build_state(promises.get(volume.name, 0)) for volume in self._volumes}
        if states != self.states:
            self.states = states
            self._on_change()
