"""Reconciles this node's volumes and replicas with the placements that managers assign, and reports their state.

As a volume's primary, the node syncs its replicas periodically (schedule.py). When it becomes the primary, it promotes its replica.
When it stops being the primary, it demotes or sets aside its data as soon as no container uses it.
"""

from __future__ import annotations

import asyncio
import math
import os
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import structlog
from msgspec.structs import replace

from common.aio.duties import attempt_duty, defer_cancellation, duty_ledger
from common.aio.keyed_tasks import KeyedTasks
from common.aio.supervise import describe_failure, run_with_restarts
from common.aio.timeouts import wait_event
from common.api.metrics import MetricsPage
from common.errors import Conflict, ShoalError, Unavailable
from common.model import Task, VolumePlacement, VolumePlacementSpec, VolumeState
from common.model.duty import Duty
from common.model.volume_placement import MOVE_BLOCKED, MOVE_READY, MOVE_SENDING, VolumeMoveReport
from worker.engine.container.waiters import RecurringEvent
from worker.host.locks import KeyedLocks
from worker.images.diff import disk_usage
from worker.images.layout import remove_tree
from worker.peers.client import PeerClient
from worker.peers.server import PeerRoute
from worker.storage.replication.catch_up import CATCH_UP_DIR, ReplicaCatchUp
from worker.storage.replication.catch_up_group import CatchUpGroup
from worker.storage.replication.change_check import compute_tree_signature
from worker.storage.replication.child_client import ReplicationHelperPool
from worker.storage.replication.delivery import (
    TRANSFER_ERRORS,
    VolumeReplicaClient,
    describe_errors,
    describe_replica_failure,
)
from worker.storage.replication.history_query import create_history_route, fetch_primary_history
from worker.storage.replication.lag import LAG_POLL_INTERVAL
from worker.storage.replication.memory_workspace import MemoryWorkspaces
from worker.storage.replication.move_readiness import move_phase_after_sync
from worker.storage.replication.primary_state import PrimaryVolumeState
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.reachability import ReplicaReachability
from worker.storage.replication.receiver import VolumeReplicaReceiver, require_volume_primary
from worker.storage.replication.replica_readers import VolumeReplicaReaders
from worker.storage.replication.replica_store import ReplicaMetadata, VolumeReplicaStore
from worker.storage.replication.roles import VolumeRoles
from worker.storage.replication.schedule import sync_interval
from worker.storage.replication.shadow_policy import (
    has_space_for_shadows,
    remove_shadows,
    shadows_dir,
    wait_for_low_space,
)
from worker.storage.replication.slots import hold_slot_for
from worker.storage.replication.sync import VolumeSync, VolumeSyncResult
from worker.volumes.epoch_record import VolumeHandover
from worker.volumes.history import VolumeHistory
from worker.volumes.local import LocalVolumeStore

_SIZE_POLL_INTERVAL = 600.0  # seconds
_CACHE_POLL_INTERVAL = 10.0  # seconds
_RETRY_DELAY = 10.0  # seconds
_MAX_SLOT_SECONDS = 2.0  # a longer sync continues without its slot, so that it does not delay other volumes
_ADOPTION_TIMEOUT = 60.0  # seconds for which a task waits for the managers to confirm its volume's data

log = structlog.get_logger()


async def _no_wait(name: str = "") -> None:
    pass


class VolumeReplicator:
    """Replicates, promotes and demotes this node's volumes.

    `node_id` returns the current node ID, which changes when the node joins another cluster. `changed` is set when the result of
    `volume_states` may have changed.

    Two callbacks connect this class to fencing (worker/storage/fencing). `wait_for_lease` delays periodic syncs until tasks have
    deadlines. `wait_until_promotable` delays a promotion and any task until this node's promises to the old primary have ended.

    `prepare_handover` receives the name of a volume whose writers have stopped, before its last sync.
    """

    def __init__(
        self,
        volumes: LocalVolumeStore,
        quiescer: VolumeQuiescer,
        peers: PeerClient,
        node_id: Callable[[], str],
        wait_for_lease: Callable[[], Awaitable[None]] = _no_wait,
        wait_until_promotable: Callable[[str], Awaitable[None]] = _no_wait,
        prepare_handover: Callable[[str], Awaitable[None]] = _no_wait,
    ) -> None:
        self.changed = volumes.changed
        self._volumes = volumes
        self._quiescer = quiescer
        self._peers = peers
        self._node_id = node_id
        self._wait_for_lease = wait_for_lease
        self._wait_until_promotable = wait_until_promotable
        self._prepare_handover = prepare_handover
        self._workspaces = MemoryWorkspaces(volumes.memory_dir)
        self._helpers = ReplicationHelperPool()
        self._replica_store = VolumeReplicaStore(volumes.replicas_dir, self._helpers, self._find_seed_data)
        self.replica_readers = VolumeReplicaReaders(self._replica_store)
        self._loaded = asyncio.Event()
        self._placements: Mapping[str, VolumePlacement] = {}  # by volume name
        self._tasks: Mapping[str, Task] = {}  # by ID
        self._reconcile_needed = asyncio.Event()
        self._has_replicated_volumes = asyncio.Event()  # whose primary is this node
        self._placements_changed: RecurringEvent[None] = RecurringEvent()
        self._primaries = defaultdict[str, PrimaryVolumeState](PrimaryVolumeState)  # by volume name
        self._runs_periodic_syncs = True
        self._locks = KeyedLocks()  # serialize work on each local volume
        self.roles = VolumeRoles(
            volumes,
            self._replica_store,
            self._locks,
            quiescer,
            self._release_volume,
            wait_until_promotable,
            self.changed.set,
        )
        self._sync_slots = asyncio.Semaphore(max(1, (os.cpu_count() or 1) // 2))

    def routes(self) -> Sequence[PeerRoute]:
        receiver = VolumeReplicaReceiver(
            self._replica_store, self._replica_placement, self._placements_changed, self.begin_sync, self.changed.set
        )
        return [*receiver.routes(), create_history_route(self.roles.find_history)]

    def set_desired(self, placements: Mapping[str, VolumePlacement], tasks: Mapping[str, Task]) -> None:
        """Apply this node's assignments. The keys of `placements` are ignored. `tasks`, keyed by ID, declare the volumes' hooks."""
        self._tasks = tasks
        self._placements = {placement.spec.name: placement for placement in placements.values()}
        own = {name: placement for name in self._placements if (placement := self._own_placement(name))}
        self._volumes.new_with_inner_volumes = {name for name in own if own[name].includes_inner_volumes}
        self._volumes.set_primary_epochs(
            {name: placement.epoch for name, placement in own.items()},
            {name for name, placement in own.items() if placement.lineage},
        )
        if self._runs_periodic_syncs:  # otherwise the last syncs before a shutdown may be using them
            self._workspaces.retain({name for name, placement in own.items() if placement.move_target})
        if any(map(self._has_replicas, own)):
            self._has_replicated_volumes.set()
        else:
            self._has_replicated_volumes.clear()
        for name in {*own, *self._primaries}:
            self._primaries[name].lags.set_placement(own.get(name), time.monotonic(), datetime.now(UTC))
        self.replica_readers.interrupt_unless(self._can_lock_replica)
        self._reconcile_needed.set()
        self._placements_changed.fire(None)

    def volume_states(self) -> Mapping[str, VolumeState]:
        """Return, by name, the state of each volume that has a placement or local data. Volumes without local data get defaults."""
        records, replicas = self._volumes.epoch_records(), self._replica_store.get_all()
        aside: dict[str, list[str]] = {}
        for name, record in records.items():
            if record.original_name:
                aside.setdefault(record.original_name, []).append(name)
        local = {name for name, record in records.items() if not record.original_name}
        return {
            name: self._volume_state(name, sorted(aside.get(name, ())))
            for name in {*self._placements, *local, *replicas, *aside}
        }

    def _volume_state(self, name: str, aside: list[str]) -> VolumeState:
        record, replica = self._volumes.epoch_records().get(name), self._replica_store.get(name)
        load_error = self._volumes.load_errors().get(name) or self._replica_store.load_errors.get(name, "")
        state = VolumeState(preserved_volumes=aside, error=self._primaries[name].describe_errors() or load_error)
        diverged = {volume: found for volume in aside if (found := self._volumes.epoch_records()[volume].diverged)}
        state = replace(state, diverged_replicas=diverged)
        if replica is not None:
            restarted = not self._replica_store.was_contacted(name)
            return replace(
                state,
                epoch=replica.epoch,
                taken_at=replica.taken_at,
                logical_time=replica.logical_time,
                size=replica.size,
                restarted=restarted,
            )
        if record is not None and not record.original_name:
            primary = self._primaries[name]
            if self._has_replicas(name):
                state = replace(
                    state, slow_path=primary.history.is_slow_path, sync_seconds=primary.schedule.stretched_interval
                )
            state = replace(state, writer_killed_at=record.writer_killed_at, replica_lags=primary.lags.report)
            return replace(state, epoch=record.epoch, size=primary.size, move=self._move_report(name))
        if name in self._volumes.being_restored and (placement := self._own_placement(name)):
            return replace(state, epoch=placement.epoch)  # a report of no data would trigger a failover
        return state

    def _move_report(self, name: str) -> VolumeMoveReport | None:
        placement = self._own_placement(name)
        report = self._primaries[name].move
        return report if placement and placement.move_target and report.applies_to(placement) else None

    def _report_move_phase(self, placement: VolumePlacement, phase: str) -> None:
        self._primaries[placement.spec.name].move = VolumeMoveReport.for_placement(placement, phase)
        self.changed.set()

    def collect_metrics(self) -> MetricsPage:
        page = MetricsPage("shoal_volume_")
        paused = [
            ((name,), state.frozen_seconds)
            for name, state in self._primaries.items()
            if state.frozen_seconds is not None
        ]
        page.add_counters(
            "paused_seconds", "Total time that containers were paused to replicate the volume", ("volume",), paused
        )
        return page

    async def ensure_ready(self, names: Sequence[str]) -> None:
        """Wait until a task may use these volumes on this node, or raise Unavailable. Volumes without a placement are always ready."""
        await self._loaded.wait()
        for name in names:
            if self._own_placement(name):
                await self._wait_until_promotable(name)  # even if no replica is promoted, as with an empty volume
            with suppress(TimeoutError):
                async with asyncio.timeout(_ADOPTION_TIMEOUT):
                    while (placement := self._own_placement(name)) and self.roles.awaits_managers(placement):
                        await self._placements_changed.next_occurrence()
            if placement := self._placements.get(name):
                await self._ensure_volume_ready(placement)

    async def _ensure_volume_ready(self, placement: VolumePlacement) -> None:
        name = placement.spec.name
        if placement.primary != self._node_id():
            raise Unavailable(f"the primary of volume {name} is another node", ("volume", name))
        if placement.closed:
            raise Unavailable(f"volume {name} is being moved to another node", ("volume", name))
        await self.roles.prepare_for_task(placement)

    async def ensure_demoted(self, name: str) -> None:
        """Demote the volume if this node is its former primary, so that no task starts on the stale data. Raises Conflict."""
        if (
            (placement := self._placements.get(name))
            and not self._own_placement(name)
            and self.roles.is_stale(placement)
        ):
            await self._loaded.wait()
            await self.roles.demote(placement, self._primaries[name].size, self._primaries[name].history.last_result)
            self._record_error(name, "")

    def list_replica_labels(self) -> dict[str, Mapping[str, str]]:
        return {name: replica.labels for name, replica in self._replica_store.get_all().items() if replica}

    async def delete_replicas(self, is_selected: Callable[[Mapping[str, str]], bool]) -> None:
        """Delete the replicas whose labels are selected, whether or not they have a placement."""
        await self._loaded.wait()
        selected = [name for name, labels in self.list_replica_labels().items() if is_selected(labels)]
        for name in selected:
            async with self._replica_store.locks[name]:
                replica = self._replica_store.get(name)
                if replica is not None and is_selected(replica.labels):
                    await self._replica_store.delete(name)
                    self.changed.set()

    def _own_placement(self, name: str) -> VolumePlacement | None:
        placement = self._placements.get(name)
        return placement if placement is not None and placement.primary == self._node_id() else None

    def _has_replicas(self, name: str) -> bool:
        placement = self._own_placement(name)
        return placement is not None and bool(placement.replicas or placement.move_target)

    async def begin_sync(self, name: str, lineage: str, history: VolumeHistory) -> ReplicaMetadata | None:
        """Prepare this node's replica for a sync of `lineage`, and return the snapshot that it holds. Raises Conflict."""
        placement = self._placements[name]
        record = self._volumes.epoch_records().get(name)
        if record is not None and record.handover is not None:
            with suppress(Conflict):  # a container still uses the volume
                await self.ensure_demoted(name)  # so that its data is compared with the primary's history
        return await self.roles.prepare_replica(placement, lineage, history)

    async def _fetch_primary_history(self, placement: VolumePlacement) -> VolumeHistory:
        return await fetch_primary_history(self._peers, placement)

    async def _release_volume(self, name: str) -> None:
        await self._quiescer.wait_for_stopping_tasks(name, self._tasks)
        await self._quiescer.release_volume(name)

    def _volume_exists(self, name: str) -> bool:
        return any(info.name == name for info in self._volumes.list())

    def _find_seed_data(self, name: str) -> Path | None:
        """Return the volume's most recently set-aside data, if any. Much of it may still match, so it can seed a new replica."""
        candidates = [
            (record.epoch, aside)
            for aside, record in self._volumes.epoch_records().items()
            if record.original_name == name
        ]
        return Path(self._volumes.get(max(candidates)[1]).mountpoint) if candidates else None

    def require_primary(self, name: str, node_id: str) -> None:
        """Raise Forbidden unless `node_id` is the volume's primary and this node holds one of its replicas."""
        require_volume_primary(name, self._replica_placement(name), node_id)

    def _replica_placement(self, name: str) -> VolumePlacement | None:
        """Return the volume's placement if this node should hold a replica of it, and has loaded its replicas."""
        placement = self._placements.get(name) if self._loaded.is_set() else None
        return placement if placement is not None and self._is_replica_node(placement) else None

    def _can_lock_replica(self, name: str) -> bool:
        placement = self._replica_placement(name)
        return placement is not None and not placement.closed and placement.move_target != self._node_id()

    def _is_replica_node(self, placement: VolumePlacement) -> bool:
        local_id = self._node_id()
        return placement.primary != local_id and local_id in (*placement.replicas, placement.move_target)

    # -- sending

    async def run_final_sync(self, name: str, node_id: str) -> None:
        """Run the final sync of a planned move to `node_id`, after all tasks have stopped using the volume. Raises ShoalError."""
        placement = self._placements.get(name)
        if placement is None:
            raise Unavailable(f"volume {name} has no placement on this node", ("volume", name))
        if not await self.roles.prepare_for_sync(placement):
            raise Unavailable(
                f"the current data of volume {name} has not been promoted on this node yet", ("volume", name)
            )
        if placement.revert_to:  # nothing is sent, and without a handover record the data is set aside
            self._volumes.record_epoch(name, placement.epoch)
            return
        await self._prepare_handover(name)
        started = datetime.now(UTC)
        if self._move_report(name) is None:  # a retry does not extend the managers' timeout
            self._report_move_phase(placement, MOVE_SENDING)
        try:
            result = await self._sync_replicas(placement, [node_id], blocks_services=True)
            if node_id in result.failed:
                raise Unavailable(describe_errors(result.failed[node_id]))
            self._volumes.record_handover(name, placement.epoch, VolumeHandover(node_id, placement.epoch + 1, started))
        except Exception:
            self._report_move_phase(placement, MOVE_BLOCKED)
            raise

    def replicated_volume_names(self) -> list[str]:
        """Return the local volumes that have this node as their primary, and replicas on other nodes."""
        own = (name for name, placement in self._placements.items() if placement.replicas and self._own_placement(name))
        return [name for name in own if self._volume_exists(name)]

    def stop_periodic_syncs(self) -> None:
        self._runs_periodic_syncs = False
        self._reconcile_needed.set()

    async def sync_stopped_volume(self, name: str) -> datetime | None:
        """Sync a volume whose writers were stopped for a host shutdown. Raises ShoalError or OSError if no replica was updated.

        Return the snapshot's time if it is final: nothing writes to the volume until the managers allow it.
        """
        placement = self._own_placement(name)
        if placement is None or not placement.replicas or not await self.roles.prepare_for_sync(placement):
            return None
        await self._prepare_handover(name)
        # A new replica's first sync must not delay the others.
        node_ids = [id for id in placement.replicas if id in placement.states] or placement.replicas
        # The writers' exits are not recorded, so they still appear to be running.
        spec = replace(placement.spec, pause=False, pre_copy=[], post_copy=[])
        result = await self._sync_replicas(replace(placement, spec=spec), node_ids, blocks_services=True)
        if self._quiescer.has_standalone_writer(name):  # its restart policy may start it at boot
            return None

        updated = tuple(id for id in node_ids if id not in result.failed)
        handover = VolumeHandover(updated[0], placement.epoch + 1, result.taken_at, updated)
        self._volumes.record_handover(name, placement.epoch, handover)
        return result.taken_at

    async def _sync_replicas(
        self, placement: VolumePlacement, node_ids: Sequence[str], *, blocks_services: bool = False
    ) -> VolumeSyncResult:
        """Run one sync as soon as it is this volume's turn. A sync that `blocks_services` does not queue behind other volumes."""
        slot = nullcontext() if blocks_services else hold_slot_for(self._sync_slots, _MAX_SLOT_SECONDS)
        async with self._locks[placement.spec.name], slot, self._peers.keep_open():
            if placement.move_target or blocks_services:
                await self._use_memory_if_disk_is_short(placement.spec.name)
            sync = self._create_sync(placement, node_ids, blocks_services=blocks_services)
            async with nullcontext() if blocks_services else attempt_duty(Duty.VOLUME_SYNC, placement.spec.name):
                return await self._run_and_record(sync, placement.spec, node_ids)

    async def _use_memory_if_disk_is_short(self, name: str) -> None:
        state = self._primaries[name]
        volume_dir = Path(self._volumes.get(name).mountpoint).parent
        if self._workspaces.is_needed(name, volume_dir, state.size):
            state.history.tracker.close()  # its changes apply to the index on the disk
            await self._workspaces.create(name, volume_dir, state.size)

    def _create_sync(self, placement: VolumePlacement, node_ids: Sequence[str], *, blocks_services: bool) -> VolumeSync:
        name = placement.spec.name
        catch_ups = None if blocks_services else self._primaries[name].catch_ups
        joining = catch_ups.awaiting_sync() if catch_ups else {}
        nodes = [self._replica_client(placement, id) for id in node_ids if id not in joining]
        return VolumeSync(
            self._volumes,
            self._quiescer,
            self._helpers,
            placement,
            nodes,
            lambda: self._tasks,
            self._primaries[name].history,
            blocks_services=blocks_services,
            work_dir=self._workspaces.find(name),
            start_catch_up=catch_ups.start if catch_ups else None,
            joining=[joining[id] for id in node_ids if id in joining],
        )

    def _replica_client(self, placement: VolumePlacement, node_id: str) -> VolumeReplicaClient:
        return VolumeReplicaClient(self._peers, node_id, placement.addresses.get(node_id, ""), placement.spec.name)

    def _create_catch_up(self, name: str, node: VolumeReplicaClient) -> ReplicaCatchUp:
        data_dir = Path(self._volumes.get(name).mountpoint)
        work_dir = self._workspaces.find(name) or data_dir.parent
        return ReplicaCatchUp(node, self._helpers, self._locks[name], data_dir, work_dir)

    async def _run_catch_up(self, name: str, reachability: ReplicaReachability, catch_up: ReplicaCatchUp) -> None:
        """Run a catch-up and report its result. After a failure, the next periodic sync starts another."""
        state = self._primaries[name]
        node_id = catch_up.transfer.node.id
        subject = f"{name} to node {node_id}"
        try:
            async with self._peers.keep_open(), attempt_duty(Duty.VOLUME_SYNC, subject):
                lineage = self._volumes.ensure_identity(name).lineage
                if not await catch_up.run(lineage, self._volumes.read_history(name), state.wakeup.set):
                    return  # the sync has reported its failure
        except Exception as error:  # noqa: BLE001 (one replica must not stop the others)
            reason = describe_errors(error) if isinstance(error, TRANSFER_ERRORS) else describe_failure(error)
            if node_id not in state.catch_up_errors:
                log.warning("replica failed to catch up", volume=name, node=node_id, error=reason)
            state.catch_up_errors[node_id] = describe_replica_failure(node_id, reason)
            reachability.record_failure(node_id, state.catch_up_errors[node_id])
            phase = MOVE_BLOCKED
        else:
            state.catch_up_errors.pop(node_id, None)
            phase = MOVE_READY
        finally:
            duty_ledger().forget(Duty.VOLUME_SYNC, subject)

        placement = self._own_placement(name)
        if placement and placement.move_target == node_id and not placement.closed:
            self._report_move_phase(placement, phase)
        self.changed.set()

    async def _run_and_record(
        self, sync: VolumeSync, spec: VolumePlacementSpec, node_ids: Sequence[str]
    ) -> VolumeSyncResult:
        state = self._primaries[spec.name]
        started = time.monotonic()
        state.lags.record_attempt(node_ids, started)
        try:
            result = await sync.run()
        except BaseException:
            state.schedule.record_failure(spec, started, time.monotonic(), sync.cost)
            raise
        finally:
            state.failed_replicas = sync.failed
            state.deferred_replicas = sync.deferred
            state.frozen_seconds = (state.frozen_seconds or 0.0) + sync.cost.frozen_seconds

        state.schedule.record_success(spec, started, time.monotonic(), sync.cost, is_idle=result.is_idle)
        state.size = result.size
        updated = {*node_ids}.difference(sync.failed, sync.deferred)
        state.lags.record_success(updated, started, result.signature if result.is_idle and not spec.pre_copy else None)
        return result

    def consistent_replicas(self, name: str) -> Sequence[tuple[str, str]]:
        """Return the ID and address of each node that receives crash-consistent replicas of the volume from this node."""
        placement = self._placements.get(name)
        addresses = placement.addresses if placement and placement.spec.pause else {}
        current = [id for id in self._sync_destinations(placement) if not self._primaries[name].is_catching_up(id)]
        return [(id, addresses[id]) for id in current if id in addresses]

    @asynccontextmanager
    async def with_backup_hooks(self, name: str) -> AsyncIterator[bool]:
        """Run the block between the volume's hooks, and yield whether to freeze the writers. Raises Unavailable.

        If the volume has hooks, syncs wait until the block exits, because they run the same hooks.
        """
        placement = self._placements.get(name)
        spec = placement.spec if placement and placement.primary == self._node_id() else VolumePlacementSpec(name=name)
        async with AsyncExitStack() as stack:
            if spec.pre_copy or spec.post_copy:
                with defer_cancellation("it is waiting for a sync of the volume"):
                    await stack.enter_async_context(self._locks[name])
            await stack.enter_async_context(self._quiescer.copy_hooks(spec, self._tasks))
            yield spec.pause

    # -- background work

    async def load(self) -> None:
        await run_with_restarts("replica store", self._replica_store.load)
        self._loaded.set()
        self._placements_changed.fire(None)

    async def run(self) -> None:
        """Run until canceled, restarting any loop that fails.

        The replica store is loaded only once, because loading discards syncs in progress. Restarts do not affect fencing, which runs
        separately: a restarted loop still waits for the lease, or for this node's promises to expire.
        """
        self._workspaces.remove_leftovers()
        await self._remove_interrupted_catch_ups()
        await self.load()
        try:
            await self._run_loops()
        finally:
            for state in self._primaries.values():
                state.history.tracker.close()

    async def _remove_interrupted_catch_ups(self) -> None:
        pattern = f"[!.]*/{CATCH_UP_DIR}/*"
        if leftovers := await asyncio.to_thread(lambda: [*self._volumes.replicas_dir.parent.glob(pattern)]):
            with suppress(ShoalError):  # they only take up space
                await remove_tree(*leftovers)

    async def _run_loops(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(run_with_restarts("replication helpers", self._helpers.run), name="replication helpers")
            group.create_task(run_with_restarts("volume sizes", self._poll_sizes), name="volume sizes")
            group.create_task(run_with_restarts("sync caches", self._poll_caches), name="sync caches")
            group.create_task(run_with_restarts("replica lags", self._poll_lags), name="replica lags")
            watcher = self.roles.inventory.project_volumes
            group.create_task(run_with_restarts("project volumes", watcher.run), name="project volumes")
            await run_with_restarts("volume replication", self._run_volume_tasks)

    async def _run_volume_tasks(self) -> None:
        async with asyncio.TaskGroup() as group:
            reconcilers = KeyedTasks("reconcile volume", self._reconcile_volume)
            senders = KeyedTasks("replicate volume", self._supervise_sync_loop)
            while True:
                self._reconcile_needed.clear()
                for name in {*self._placements, *self._replica_store.get_all()}:
                    reconcilers.start(group, name)
                senders.set_keys(
                    group, {name for name, item in self._placements.items() if self._sync_destinations(item)}
                )
                for state in self._primaries.values():
                    state.wakeup.set()
                await self._reconcile_needed.wait()

    def _sync_destinations(self, placement: VolumePlacement | None) -> list[str]:
        if not self._runs_periodic_syncs:
            return []
        if placement is None or placement.primary != self._node_id() or placement.closed:
            return []
        return [
            *dict.fromkeys(id for id in (*placement.replicas, placement.move_target) if id and id != placement.primary)
        ]

    async def _supervise_sync_loop(self, name: str) -> None:
        """Restart only this volume's sync loop after a failure, so that no other volume's promotion is canceled halfway."""
        await run_with_restarts(f"replicate volume {name}", lambda: self._run_sync_loop(name))

    async def _run_sync_loop(self, name: str) -> None:
        state = self._primaries[name]
        await self._wait_for_lease()
        try:
            async with asyncio.TaskGroup() as group:
                reachability = ReplicaReachability(group, partial(self._probe_replica, name), state.record_reconnection)
                run_catch_up = partial(self._run_catch_up, name, reachability)
                catch_ups = CatchUpGroup(group, partial(self._create_catch_up, name), run_catch_up)
                state.catch_ups = catch_ups
                state.unreachable_replicas = reachability.unreachable
                while True:
                    await self._sync_and_wait(name, catch_ups, reachability)
        finally:
            if state.catch_ups is catch_ups:  # a new loop may have started while this one was being canceled
                duty_ledger().forget(Duty.VOLUME_SYNC, name)
                state.catch_ups = None
                state.catch_up_errors.clear()

    async def _probe_replica(self, name: str, node_id: str) -> bool:
        placement = self._placements.get(name)
        async with self._peers.keep_open():
            return placement is not None and await self._replica_client(placement, node_id).is_responding()

    async def _sync_and_wait(self, name: str, catch_ups: CatchUpGroup, reachability: ReplicaReachability) -> None:
        state = self._primaries[name]
        state.wakeup.clear()
        placement = self._placements.get(name)
        destinations = self._sync_destinations(placement)
        catch_ups.retain(destinations)
        reachability.retain(destinations)
        reachability.start_sync()

        move_target = placement.move_target if placement else ""  # always tried: the managers wait for the result
        skipped = {id: error for id, error in reachability.unreachable.items() if id != move_target}
        node_ids = [id for id in destinations if id not in skipped and not catch_ups.is_busy(id)]
        joining = catch_ups.awaiting_sync()
        if not (placement and node_ids and await self.roles.prepare_for_sync(placement)):
            await wait_event(_RETRY_DELAY, state.wakeup)
            return

        error = await self._try_sync(placement, node_ids)
        for node_id, failure in state.failed_replicas.items():
            reachability.record_failure(node_id, describe_replica_failure(node_id, describe_errors(failure)))
        catching_up = {*destinations}.difference(node_ids, skipped).union(state.deferred_replicas)
        state.catch_up_errors = {id: text for id, text in state.catch_up_errors.items() if id in catching_up}
        self._record_error(name, "; ".join(filter(None, [error, *skipped.values()])))
        for catch_up in joining.values():
            catch_up.finish(None)  # unless the sync has reached it
        await self._wait_until_sync_is_due(placement, destinations, catch_ups, reachability)

    async def _wait_until_sync_is_due(
        self,
        synced: VolumePlacement,
        node_ids: Sequence[str],
        catch_ups: CatchUpGroup,
        reachability: ReplicaReachability,
    ) -> None:
        """Wait after a sync of `synced` to `node_ids`.

        A replica that is new, has caught up or has reconnected is synced as soon as the cooldown allows, and the destination of a
        move immediately.
        """
        name = synced.spec.name
        schedule = self._primaries[name].schedule
        wakeup = self._primaries[name].wakeup
        while placement := self._placements.get(name):
            wakeup.clear()
            if placement.move_target and (placement.move_target, placement.since) != (synced.move_target, synced.since):
                schedule.cooldown_until = -math.inf  # a move is waiting, and the tasks stop soon anyway
                return
            destinations = self._sync_destinations(placement)
            catch_ups.retain(destinations)
            reachability.retain(destinations)
            joining = catch_ups.awaiting_sync()
            if placement.move_target in joining:
                return
            if has_new_replica := bool(joining or reachability.has_reconnected or {*destinations} - {*node_ids}):
                due = schedule.cooldown_until
            else:
                due = schedule.next_start(placement.spec, _RETRY_DELAY if placement.move_target else math.inf)
            if (remaining := due - time.monotonic()) > 0:
                await wait_event(remaining, wakeup)
            elif has_new_replica or not await self._is_still_idle(name):
                return
            else:
                await wait_event(min(sync_interval(placement.spec), schedule.idle_until - time.monotonic()), wakeup)

    async def _is_still_idle(self, name: str) -> bool:
        """Return whether a sync can be skipped, which spares an idle volume all requests, disk writes and state reports."""
        state = self._primaries[name]
        if (
            state.history.last_result is None
            or state.catch_up_errors
            or time.monotonic() >= state.schedule.idle_until
            or not self._volume_exists(name)
        ):
            return False
        if (signature := state.history.last_result.signature) is None:
            return True  # the tree is too large to check without a scan
        return signature == await asyncio.to_thread(compute_tree_signature, Path(self._volumes.get(name).mountpoint))

    async def _try_sync(self, placement: VolumePlacement, node_ids: Sequence[str]) -> str:
        """Sync the replicas. Return an error message, or "" if all of them were updated."""
        state = self._primaries[placement.spec.name]
        state.deferred_replicas = set()
        state.failed_replicas = {}
        is_moving = placement.move_target in node_ids
        try:
            self._volumes.revoke_shutdown_handover(placement.spec.name)
            result = await self._sync_replicas(placement, node_ids)
        except Exception as error:  # noqa: BLE001 (one volume must not stop the others)
            if is_moving and placement.move_target not in state.deferred_replicas:
                target_error = state.failed_replicas.get(placement.move_target)
                self._report_move_phase(placement, move_phase_after_sync(target_error, error))
            return describe_failure(error)
        if is_moving and placement.move_target not in state.deferred_replicas:
            self._report_move_phase(placement, move_phase_after_sync(result.failed.get(placement.move_target)))
        return "; ".join(describe_replica_failure(id, describe_errors(error)) for id, error in result.failed.items())

    def _record_error(self, name: str, error: str) -> None:
        if error and error != self._primaries[name].error:
            log.warning("replication failed", volume=name, error=error)
        self._primaries[name].error = error
        self.changed.set()

    async def _reconcile_volume(self, name: str) -> None:
        """Promote, demote or delete the volume's local data until it matches the latest placement.

        Promotion does not wait for a task: a stopped service's volume must still be backed up, replicated and moved.
        """
        while name in self._placements or self._is_abandoned_first_sync(name):
            placement = self._placements.get(name)
            is_reconciled = False
            try:
                if placement is None:
                    await self._discard_first_sync(name)
                    continue
                await self.apply_placement(placement)
                is_reconciled = not (self._own_placement(name) and self.roles.needs_promotion(placement))
            except Exception as error:  # noqa: BLE001 (one volume must not stop the others)
                self._record_error(name, describe_failure(error))
            if self._placements.get(name) is placement:
                if is_reconciled:
                    return
                with suppress(TimeoutError):
                    async with asyncio.timeout(_RETRY_DELAY):
                        while self._placements.get(name) is placement:
                            await self._placements_changed.next_occurrence()

    def _is_abandoned_first_sync(self, name: str) -> bool:
        """Return whether a partial replica has lost its placement. It was never reported, so no manager requests its removal."""
        store = self._replica_store
        return store.is_partial(name) and store.was_contacted(name) and name not in self._placements

    async def _discard_first_sync(self, name: str) -> None:
        async with self._replica_store.locks[name]:
            if self._is_abandoned_first_sync(name):
                await self._replica_store.delete(name)

    async def apply_placement(self, placement: VolumePlacement) -> None:
        """Make one attempt to bring the volume's local data in line with its placement. Raises ShoalError, OSError."""
        name = placement.spec.name
        if placement.primary != self._node_id():
            await self.ensure_demoted(name)
            if not self._is_replica_node(placement):
                await self._drop_replica(placement)
            if self._primaries[name].error:
                self._record_error(name, "")
        elif self.roles.needs_promotion(placement):
            await self.roles.promote(placement)
            self._record_error(name, "")

    async def _drop_replica(self, placement: VolumePlacement) -> None:
        history = None
        if self.roles.needs_primary_history(placement):
            history = await self._fetch_primary_history(placement)
        if self._placements.get(placement.spec.name) is placement:  # the volume may have failed over to this replica
            await self.roles.drop_replica(placement, history)

    async def _poll_lags(self) -> None:
        """Report the replicas that fall behind. A sync loop cannot, because its sync may hang."""
        while True:
            await self._has_replicated_volumes.wait()
            await asyncio.sleep(LAG_POLL_INTERVAL)
            for name, placement in self._placements.items():
                if self._has_replicas(name):
                    await self._update_lags(placement)

    async def _update_lags(self, placement: VolumePlacement) -> None:
        name = placement.spec.name
        state = self._primaries[name]
        signature = None
        if state.lags.needs_signature(placement, time.monotonic()):
            with suppress(ShoalError, OSError):  # the volume then counts as changed
                signature = await asyncio.to_thread(compute_tree_signature, Path(self._volumes.get(name).mountpoint))

        if state.lags.update(
            placement,
            time.monotonic(),
            datetime.now(UTC),
            unreachable=state.unreachable_replicas,
            has_error=bool(state.describe_errors()),
            signature=signature,
        ):
            self.changed.set()

    async def _poll_caches(self) -> None:
        """Stop tracking the volumes that are no longer replicated from this node, and remove shadows that only take up space."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(_CACHE_POLL_INTERVAL):
                    await self._has_replicated_volumes.wait()
                    await wait_for_low_space(self._volumes.replicas_dir.parent)
            for name in {*self._primaries, *self._volumes.epoch_records()}:
                if not self._locks[name].locked():
                    async with self._locks[name]:
                        await self._trim_caches(name)

    async def _trim_caches(self, name: str) -> None:
        is_replicated = self._has_replicas(name)
        if not is_replicated:
            self._primaries[name].history.tracker.close()
        if name in self._volumes.names():
            data_dir = Path(self._volumes.get(name).mountpoint)
            if shadows_dir(data_dir).exists() and not (is_replicated and has_space_for_shadows(data_dir)):
                await remove_shadows(data_dir)
        elif name not in self._placements:
            del self._primaries[name]  # each preview has volumes with new names

    async def _poll_sizes(self) -> None:
        """Periodically measure the volumes that have no replicas. Syncs report the sizes of the others."""
        while True:
            for name, placement in self._placements.items():
                if (
                    placement.primary == self._node_id()
                    and not self._sync_destinations(placement)
                    and self._volume_exists(name)
                ):
                    await self._measure_volume(name)
            await asyncio.sleep(_SIZE_POLL_INTERVAL)

    async def _measure_volume(self, name: str) -> None:
        try:
            size = await asyncio.to_thread(disk_usage, Path(self._volumes.get(name).mountpoint))
        except Exception as error:  # noqa: BLE001 (one volume must not stop the others)
            log.warning("failed to measure volume", volume=name, error=describe_failure(error))
            return
        if size != self._primaries[name].size:
            self._primaries[name].size = size
            self.changed.set()
