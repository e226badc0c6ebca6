"""Reconciles this node's volumes and replicas with the placements that managers assign, and reports their state.

As a volume's primary, the node syncs its replicas periodically (schedule.py), with one loop for each sync group (sync_groups.py).
When it becomes the primary, it promotes its replica. When it stops being the primary, it demotes or sets aside its data as soon as
no container uses it.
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
from worker.storage.replication.catch_up import CATCH_UP_DIR, ReplicaCatchUp, VolumeBacklog
from worker.storage.replication.catch_up_group import CatchUpGroup
from worker.storage.replication.change_check import compute_tree_signature
from worker.storage.replication.child_client import ReplicationHelperPool
from worker.storage.replication.delivery import (
    TRANSFER_ERRORS,
    VolumeReplicaClient,
    describe_errors,
    describe_replica_failure,
)
from worker.storage.replication.group_sync import GroupSync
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
from worker.storage.replication.shadow_policy import (
    has_space_for_shadows,
    remove_shadows,
    shadows_dir,
    wait_for_low_space,
)
from worker.storage.replication.slots import hold_slot_for
from worker.storage.replication.sync import VolumeSync, VolumeSyncResult
from worker.storage.replication.sync_groups import SyncGroup, SyncGrouping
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
        self._grouping = SyncGrouping()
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
        self._grouping.update(own, tasks.values())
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
        state = VolumeState(preserved_volumes=aside, error=self._describe_errors(name) or load_error)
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
                    state,
                    slow_path=primary.history.is_slow_path,
                    sync_seconds=self._grouping.get(name).schedule.stretched_interval,
                    separate_sync_reason=self._grouping.explain_separate_syncs(name),
                )
            state = replace(state, writer_killed_at=record.writer_killed_at, replica_lags=primary.lags.report)
            return replace(state, epoch=record.epoch, size=primary.size, move=self._move_report(name))
        if name in self._volumes.being_restored and (placement := self._own_placement(name)):
            return replace(state, epoch=placement.epoch)  # a report of no data would trigger a failover
        return state

    def _describe_errors(self, name: str) -> str:
        catch_up_errors = self._grouping.get(name).catch_up_errors if self._has_replicas(name) else {}
        return "; ".join(filter(None, [self._primaries[name].error, *catch_up_errors.values()]))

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
        if self._move_report(name) is None:  # a retry does not extend the managers' timeout
            self._report_move_phase(placement, MOVE_SENDING)
        async with self._select_final_sync(placement) as members:
            if members:
                await self._hand_over(members, node_id)

    async def _hand_over(self, members: Sequence[VolumePlacement], node_id: str) -> None:
        """Sync the volumes, and record the handover of the first one and of all others whose writers have stopped too."""
        stopped = [members[0], *(each for each in members[1:] if not self._quiescer.has_live_writer(each.spec.name))]
        for placement in stopped:
            await self._prepare_handover(placement.spec.name)
        started = datetime.now(UTC)
        try:
            results = await self._sync_replicas(members, [node_id], blocks_services=True)
            for placement in stopped:
                name = placement.spec.name
                if error := results[name].failed.get(node_id):
                    raise Unavailable(describe_errors(error))
                handover = VolumeHandover(node_id, placement.epoch + 1, started)
                self._volumes.record_handover(name, placement.epoch, handover)
        except Exception:
            self._report_move_phase(members[0], MOVE_BLOCKED)
            raise

    @asynccontextmanager
    async def _select_final_sync(self, placement: VolumePlacement) -> AsyncIterator[list[VolumePlacement]]:
        """Yield the volume, followed by the others of its group that have not been handed over.

        A final sync is requested for each of them. Yield an empty list if a concurrent request has handed this one over meanwhile.
        """
        name = placement.spec.name
        group = self._grouping.get(name)
        earlier = self._find_handover(name)
        async with group.final_sync_lock:
            if self._find_handover(name) not in (None, earlier):
                yield []
                return
            others = [other for other in group.names if other != name and self._find_handover(other) is None]
            yield [placement, *await self._prepare_members(others)]

    def _find_handover(self, name: str) -> VolumeHandover | None:
        record = self._volumes.epoch_records().get(name)
        return record.handover if record else None

    async def _prepare_members(self, names: Sequence[str]) -> list[VolumePlacement]:
        """Return the placements of those volumes whose current data this node has."""
        placements = [placement for name in names if (placement := self._own_placement(name))]
        return [placement for placement in placements if await self.roles.prepare_for_sync(placement)]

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
        async with self._select_final_sync(placement) as members:
            is_final = not members or name in await self._sync_for_shutdown(members)
        handover = self._find_handover(name)
        return handover.at if is_final and handover else None

    async def _sync_for_shutdown(self, members: Sequence[VolumePlacement]) -> list[str]:
        """Sync the volumes, and return the names of those whose snapshot is final."""
        for placement in members:
            await self._prepare_handover(placement.spec.name)
        # A new replica's first sync must not delay the others.
        replicas = members[0].replicas
        node_ids = [id for id in replicas if all(id in placement.states for placement in members)] or replicas
        # The writers' exits are not recorded, so they still appear to be running.
        stopped = [replace(each, spec=replace(each.spec, pause=False, pre_copy=[], post_copy=[])) for each in members]
        results = await self._sync_replicas(stopped, node_ids, blocks_services=True)

        # The restart policy of a standalone container may start it at boot.
        final = [each for each in members if not self._quiescer.has_standalone_writer(each.spec.name)]
        for placement in final:
            result = results[placement.spec.name]
            updated = tuple(id for id in node_ids if id not in result.failed)
            handover = VolumeHandover(updated[0], placement.epoch + 1, result.taken_at, updated)
            self._volumes.record_handover(placement.spec.name, placement.epoch, handover)
        return [placement.spec.name for placement in final]

    async def _sync_replicas(
        self, members: Sequence[VolumePlacement], node_ids: Sequence[str], *, blocks_services: bool = False
    ) -> Mapping[str, VolumeSyncResult]:
        """Run one sync of a group's volumes when it is their turn. A sync that `blocks_services` does not queue behind other groups."""
        names = sorted(placement.spec.name for placement in members)  # a fixed lock order prevents deadlocks
        group = self._grouping.get(names[0])
        async with AsyncExitStack() as stack:
            for name in names:
                await stack.enter_async_context(self._locks[name])
            queued_at = time.monotonic()
            if not blocks_services:
                await stack.enter_async_context(hold_slot_for(self._sync_slots, _MAX_SLOT_SECONDS))
            await stack.enter_async_context(self._peers.keep_open())
            if members[0].move_target or blocks_services:
                for name in names:
                    await self._use_memory_if_disk_is_short(name)

            sync = self._create_sync(group, members, node_ids, blocks_services=blocks_services)
            sync.cost.queued_seconds = time.monotonic() - queued_at
            async with nullcontext() if blocks_services else attempt_duty(Duty.VOLUME_SYNC, group.names[0]):
                return await self._run_and_record(sync, group, members, node_ids)

    async def _use_memory_if_disk_is_short(self, name: str) -> None:
        state = self._primaries[name]
        volume_dir = Path(self._volumes.get(name).mountpoint).parent
        if self._workspaces.is_needed(name, volume_dir, state.size):
            state.history.tracker.close()  # its changes apply to the index on the disk
            await self._workspaces.create(name, volume_dir, state.size)

    def _create_sync(
        self, group: SyncGroup, members: Sequence[VolumePlacement], node_ids: Sequence[str], *, blocks_services: bool
    ) -> GroupSync:
        syncs = [
            VolumeSync(
                self._volumes,
                self._quiescer,
                self._helpers,
                placement,
                [self._replica_client(placement, id) for id in node_ids],
                self._primaries[placement.spec.name].history,
                blocks_services=blocks_services,
                work_dir=self._workspaces.find(placement.spec.name),
            )
            for placement in members
        ]
        return GroupSync(group, syncs, node_ids, self._quiescer, lambda: self._tasks, blocks_services=blocks_services)

    def _replica_client(self, placement: VolumePlacement, node_id: str) -> VolumeReplicaClient:
        return VolumeReplicaClient(self._peers, node_id, placement.addresses.get(node_id, ""), placement.spec.name)

    def _create_catch_up(self, node_id: str, names: Sequence[str]) -> ReplicaCatchUp:
        backlogs = []
        for name in names:
            node = self._replica_client(self._placements[name], node_id)
            work_dir = self._workspaces.find(name)
            backlogs.append(VolumeBacklog(node, self._volumes, self._helpers, self._locks[name], work_dir))
        return ReplicaCatchUp(node_id, backlogs)

    async def _run_catch_up(
        self, group: SyncGroup, reachability: ReplicaReachability, catch_up: ReplicaCatchUp
    ) -> None:
        """Run a catch-up and report its result. After a failure, the next periodic sync starts another."""
        node_id = catch_up.node_id
        volumes = ", ".join(catch_up.backlogs)
        subject = f"{volumes} to node {node_id}"
        try:
            async with self._peers.keep_open(), attempt_duty(Duty.VOLUME_SYNC, subject):
                if not await catch_up.run(group.wakeup.set):
                    return  # the sync has reported its failure
        except Exception as error:  # noqa: BLE001 (one replica must not stop the others)
            reason = describe_errors(error) if isinstance(error, TRANSFER_ERRORS) else describe_failure(error)
            if node_id not in group.catch_up_errors:
                log.warning("replica failed to catch up", volume=volumes, node=node_id, error=reason)
            group.catch_up_errors[node_id] = describe_replica_failure(node_id, reason)
            reachability.record_failure(node_id, group.catch_up_errors[node_id])
            phase = MOVE_BLOCKED
        else:
            group.catch_up_errors.pop(node_id, None)
            for name in catch_up.backlogs:
                self._primaries[name].lags.record_success([node_id], time.monotonic(), None)
            phase = MOVE_READY
        finally:
            duty_ledger().forget(Duty.VOLUME_SYNC, subject)

        for name in catch_up.backlogs:
            placement = self._own_placement(name)
            if placement and placement.move_target == node_id and not placement.closed:
                self._report_move_phase(placement, phase)
        self.changed.set()

    async def _run_and_record(
        self, sync: GroupSync, group: SyncGroup, members: Sequence[VolumePlacement], node_ids: Sequence[str]
    ) -> Mapping[str, VolumeSyncResult]:
        spec = members[0].spec
        states = {placement.spec.name: self._primaries[placement.spec.name] for placement in members}
        started = time.monotonic()
        for state in states.values():
            state.lags.record_attempt(node_ids, started)
        try:
            results = await sync.run()
        except BaseException:
            group.schedule.record_failure(spec, started, time.monotonic(), sync.cost)
            raise
        finally:
            group.failed_replicas = sync.failed
            group.deferred_replicas = sync.deferred
            for state in states.values():
                state.frozen_seconds = (state.frozen_seconds or 0.0) + sync.cost.frozen_seconds

        is_idle = all(result.is_idle for result in results.values())
        group.schedule.record_success(spec, started, time.monotonic(), sync.cost, is_idle=is_idle)
        if sync.failed or group.catch_up_errors:
            group.schedule.record_replica_failure()

        updated = {*node_ids}.difference(sync.failed, sync.deferred)
        for name, result in results.items():
            states[name].size = result.size
            signature = result.signature if result.is_idle and not spec.pre_copy else None
            states[name].lags.record_success(updated, started, signature)
        return results

    def consistent_replicas(self, name: str) -> Sequence[tuple[str, str]]:
        """Return the ID and address of each node that receives crash-consistent replicas of the volume from this node."""
        placement = self._placements.get(name)
        addresses = placement.addresses if placement and placement.spec.pause else {}
        current = [id for id in self._sync_destinations(placement) if not self._grouping.get(name).is_catching_up(id)]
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
                sent = (name for name, placement in self._placements.items() if self._sync_destinations(placement))
                sync_groups = {self._grouping.get(name) for name in sent}
                senders.set_keys(group, sync_groups)
                for sync_group in sync_groups:
                    sync_group.wakeup.set()
                await self._reconcile_needed.wait()

    def _sync_destinations(self, placement: VolumePlacement | None) -> list[str]:
        if not self._runs_periodic_syncs:
            return []
        if placement is None or placement.primary != self._node_id() or placement.closed:
            return []
        return [
            *dict.fromkeys(id for id in (*placement.replicas, placement.move_target) if id and id != placement.primary)
        ]

    async def _supervise_sync_loop(self, group: SyncGroup) -> None:
        """Restart only this group's sync loop after a failure, so that no other volume's promotion is canceled halfway."""
        await run_with_restarts(f"replicate volume {group}", lambda: self._run_sync_loop(group))

    async def _run_sync_loop(self, group: SyncGroup) -> None:
        await self._wait_for_lease()
        try:
            async with asyncio.TaskGroup() as tasks:
                probe = partial(self._probe_replica, group.names[0])
                reachability = ReplicaReachability(tasks, probe, group.record_reconnection)
                catch_ups = CatchUpGroup(tasks, self._create_catch_up, partial(self._run_catch_up, group, reachability))
                group.catch_ups = catch_ups
                group.unreachable_replicas = reachability.unreachable
                while True:
                    await self._sync_and_wait(group, catch_ups, reachability)
        finally:
            if group.catch_ups is catch_ups:  # a new loop may have started while this one was being canceled
                duty_ledger().forget(Duty.VOLUME_SYNC, group.names[0])
                group.catch_ups = None
                group.catch_up_errors.clear()

    async def _probe_replica(self, name: str, node_id: str) -> bool:
        placement = self._placements.get(name)
        async with self._peers.keep_open():
            return placement is not None and await self._replica_client(placement, node_id).is_responding()

    async def _sync_and_wait(
        self, group: SyncGroup, catch_ups: CatchUpGroup, reachability: ReplicaReachability
    ) -> None:
        group.wakeup.clear()
        placement = self._placements.get(group.names[0])  # all of them have the same nodes
        destinations = self._sync_destinations(placement)
        catch_ups.retain(destinations)
        reachability.retain(destinations)
        reachability.start_sync()

        move_target = placement.move_target if placement else ""  # always tried: the managers wait for the result
        skipped = {id: error for id, error in reachability.unreachable.items() if id != move_target}
        node_ids = [id for id in destinations if id not in skipped and not catch_ups.is_busy(id)]
        joining = catch_ups.awaiting_sync()
        if not (node_ids and (members := await self._prepare_members(group.names))):
            await wait_event(_RETRY_DELAY, group.wakeup)
            return

        error = await self._try_sync(group, members, node_ids)
        for node_id, failure in group.failed_replicas.items():
            reachability.record_failure(node_id, describe_replica_failure(node_id, describe_errors(failure)))
        catching_up = {*destinations}.difference(node_ids, skipped).union(group.deferred_replicas)
        group.catch_up_errors = {id: text for id, text in group.catch_up_errors.items() if id in catching_up}
        for member in members:
            self._record_error(member.spec.name, "; ".join(filter(None, [error, *skipped.values()])))
        for catch_up in joining.values():
            catch_up.finish(None)  # unless the sync has reached it
        if self._grouping.review(group.names[0], time.monotonic()):
            self._reconcile_needed.set()  # which replaces this loop
        await self._wait_until_sync_is_due(group, members, destinations, catch_ups, reachability)

    async def _wait_until_sync_is_due(
        self,
        group: SyncGroup,
        synced: Sequence[VolumePlacement],
        node_ids: Sequence[str],
        catch_ups: CatchUpGroup,
        reachability: ReplicaReachability,
    ) -> None:
        """Wait after a sync of `synced` to `node_ids`.

        A replica that is new, has caught up or has reconnected is synced as soon as the cooldown allows, and so is a volume that has
        become ready. The destination of a move is synced immediately.
        """
        schedule = group.schedule
        names = [placement.spec.name for placement in synced]
        unready = [name for name in group.names if name not in names]
        while placement := self._placements.get(names[0]):
            group.wakeup.clear()
            if any(map(self._has_new_move, synced)):
                schedule.cooldown_until = -math.inf  # a move is waiting, and the tasks stop soon anyway
                return
            destinations = self._sync_destinations(placement)
            catch_ups.retain(destinations)
            reachability.retain(destinations)
            joining = catch_ups.awaiting_sync()
            if placement.move_target in joining:
                return

            has_new_node = bool(joining or reachability.has_reconnected or {*destinations} - {*node_ids})
            if has_new_replica := has_new_node or bool(await self._prepare_members(unready)):
                due = schedule.cooldown_until
            else:
                due = schedule.next_start(placement.spec, _RETRY_DELAY if placement.move_target else math.inf)
            if (remaining := due - time.monotonic()) > 0:
                await wait_event(remaining, group.wakeup)
            elif has_new_replica or not await self._is_still_idle(group, names):
                return
            else:
                now = time.monotonic()
                await wait_event(
                    min(schedule.interval_at(placement.spec, now), schedule.idle_until - now), group.wakeup
                )

    def _has_new_move(self, synced: VolumePlacement) -> bool:
        current = self._placements.get(synced.spec.name, synced)
        return bool(current.move_target) and (current.move_target, current.since) != (synced.move_target, synced.since)

    async def _is_still_idle(self, group: SyncGroup, names: Sequence[str]) -> bool:
        """Return whether a sync can be skipped, which spares idle volumes all requests, disk writes and state reports."""
        if group.catch_up_errors or time.monotonic() >= group.schedule.idle_until:
            return False
        for name in names:
            last_result = self._primaries[name].history.last_result
            if last_result is None or not self._volume_exists(name):
                return False
            if last_result.signature is None:
                continue  # the tree is too large to check without a scan
            data_dir = Path(self._volumes.get(name).mountpoint)
            if last_result.signature != await asyncio.to_thread(compute_tree_signature, data_dir):
                return False
        return True

    async def _try_sync(self, group: SyncGroup, members: Sequence[VolumePlacement], node_ids: Sequence[str]) -> str:
        """Sync the replicas. Return an error message, or "" if all of them were updated."""
        group.deferred_replicas = set()
        group.failed_replicas = {}
        sync_error = None
        try:
            for placement in members:
                self._volumes.revoke_shutdown_handover(placement.spec.name)
            results = await self._sync_replicas(members, node_ids)
            failed = results[members[0].spec.name].failed
            message = "; ".join(describe_replica_failure(id, describe_errors(error)) for id, error in failed.items())
        except Exception as error:  # noqa: BLE001 (one group must not stop the others)
            sync_error = error
            failed = group.failed_replicas
            message = describe_failure(error)

        group.missed_replicas = {*(node_ids if sync_error else failed)} - group.deferred_replicas
        for placement in members:
            if placement.move_target in node_ids and placement.move_target not in group.deferred_replicas:
                self._report_move_phase(placement, move_phase_after_sync(failed.get(placement.move_target), sync_error))
        return message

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

        group = self._grouping.get(name)
        if state.lags.update(
            placement,
            time.monotonic(),
            datetime.now(UTC),
            unreachable=group.unreachable_replicas,
            failed={*group.missed_replicas, *group.catch_up_errors},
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
