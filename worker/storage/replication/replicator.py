"""Reconciles this node's volumes and replicas with the placements that managers assign, and reports their state.

As a volume's primary, the node syncs its replicas about once a minute. When it becomes the primary, it promotes its replica. When
it stops being the primary, it demotes or sets aside its data as soon as no container uses it.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext
from datetime import UTC, datetime
from pathlib import Path

import structlog
from msgspec.structs import replace

from common.aio.supervise import supervise
from common.aio.timeouts import wait_event
from common.api.metrics import MetricsPage
from common.errors import ShoalError, Unavailable
from common.ids import hex_id
from common.model import Task, VolumeHome, VolumeHomeSpec, VolumeState
from worker.engine.container.waiters import RecurringEvent
from worker.host.locks import KeyedLocks
from worker.host.node import Engine
from worker.images.diff import disk_usage
from worker.images.p2p.server import PeerRoute
from worker.storage.replication.delivery import ReplicaClient, describe_errors
from worker.storage.replication.quiesce import copy_hooks, has_writer_since, release_volume
from worker.storage.replication.receiver import ReplicaReceiver, require_primary
from worker.storage.replication.replica_readers import ReplicaReaders
from worker.storage.replication.replica_store import ReplicaMetadata, ReplicaStore
from worker.storage.replication.sync import SyncResult, VolumeSync
from worker.volumes.base import labels_for_replica
from worker.volumes.epoch_record import VolumeHandover

SYNC_INTERVAL = 60.0  # seconds
_FREEZE_COOLDOWN_FACTOR = 100  # wait this multiple of a freeze before the next sync: at most 1% of the time is frozen
_HOOK_COOLDOWN_FACTOR = 20  # the same, for time spent in hooks
_SYNC_SPACING_FACTOR = 5  # syncs start at least this multiple of their duration apart
_SIZE_POLL_INTERVAL = 600.0  # seconds
_RETRY_DELAY = 10.0  # seconds

log = structlog.get_logger()


async def _no_wait(name: str = "") -> None:
    pass


class VolumeReplicator:
    """Replicates, promotes and demotes this node's volumes.

    `node_id` returns the current node ID, which changes when the node joins another cluster. `changed` is set when the result of
    `states` may have changed.

    Two callbacks connect it to fencing (worker/storage/fencing). Periodic syncs start only after `counted` returns, when tasks have
    deadlines. A replica is promoted only after `free` returns, when this node's promises to the old primary have expired.
    """

    def __init__(
        self,
        engine: Engine,
        node_id: Callable[[], str],
        counted: Callable[[], Awaitable[None]] = _no_wait,
        free: Callable[[str], Awaitable[None]] = _no_wait,
    ) -> None:
        self.changed = asyncio.Event()
        self._engine = engine
        self._node_id = node_id
        self._wait_for_lease = counted
        self._wait_until_promotable = free
        self._replica_store = ReplicaStore(engine.volumes.replicas_dir, self._find_seed_data)
        self.replica_readers = ReplicaReaders(self._replica_store)
        self._loaded = asyncio.Event()
        self._placements: Mapping[str, VolumeHome] = {}  # by volume name
        self._tasks: Mapping[str, Task] = {}  # by ID
        self._reconcile_needed = asyncio.Event()
        self._placements_changed: RecurringEvent[None] = RecurringEvent()
        self._sync_wakeups: dict[str, asyncio.Event] = {}  # wake each volume's sync loop
        self._last_syncs: dict[str, SyncResult] = {}
        self._cooldown_until: dict[str, float] = {}  # earliest next sync, to limit freezes and hooks
        self._frozen_seconds = defaultdict[str, float](float)  # total by volume
        self._sizes: dict[str, int] = {}
        self._errors: dict[str, str] = {}
        self._pinned_replicas: dict[str, str] = {}  # by volume: the node that is backing up its replica
        self._locks = KeyedLocks()  # serialize work on each local volume
        self._sync_slots = asyncio.Semaphore(max(1, (os.cpu_count() or 1) // 2))
        engine.volumes.number_of = self._primary_epoch

    def routes(self) -> Sequence[PeerRoute]:
        """Return the routes to serve on the peer port."""
        return ReplicaReceiver(
            self._replica_store, self._replica_placement, self._placements_changed, self.changed.set
        ).routes()

    def set_desired(self, homes: Mapping[str, VolumeHome], tasks: Mapping[str, Task] | None = None) -> None:
        """Apply this node's assignments. The keys of `homes` are ignored. `tasks`, keyed by ID, declare the volumes' hooks."""
        self._tasks = tasks or {}
        self._placements = {home.spec.name: home for home in homes.values()}
        self.replica_readers.interrupt_unless(
            lambda name: (home := self._replica_placement(name)) is not None and not home.closed
        )
        self._reconcile_needed.set()
        self._placements_changed.fire(None)

    def states(self) -> Mapping[str, VolumeState]:
        """Return, by name, the state of each volume that has a placement or local data. Volumes without local data get defaults."""
        notes, kept = self._engine.volumes.epoch_records(), self._replica_store.get_all()
        aside: dict[str, list[str]] = {}
        for name, note in notes.items():
            if note.former:
                aside.setdefault(note.former, []).append(name)
        here = {name for name, note in notes.items() if not note.former}
        return {
            name: self._volume_state(name, sorted(aside.get(name, ())))
            for name in {*self._placements, *here, *kept, *aside}
        }

    def _volume_state(self, name: str, aside: list[str]) -> VolumeState:
        note, kept = self._engine.volumes.epoch_records().get(name), self._replica_store.get(name)
        state = VolumeState(aside=aside, trouble=self._errors.get(name, ""))
        if kept is not None:
            return replace(state, number=kept.number, taken=kept.taken, size=kept.size)
        if note is not None and not note.former:
            return replace(state, number=note.number, size=self._sizes.get(name, 0))
        return state

    def collect_metrics(self) -> MetricsPage:
        made, paused = (
            MetricsPage("shoal_volume_"),
            [((name,), seconds) for name, seconds in self._frozen_seconds.items()],
        )
        made.counters(
            "paused_seconds", "For how long containers stood still for copies of the volume", ("volume",), paused
        )
        return made

    # -- promotion

    async def ensure_ready(self, names: Sequence[str]) -> None:
        """Wait until a task may use these volumes on this node, or raise Unavailable. Volumes without a placement are always ready."""
        await self._loaded.wait()
        for name in names:
            if home := self._placements.get(name):
                await self._ensure_volume_ready(home)

    async def _ensure_volume_ready(self, home: VolumeHome) -> None:
        name = home.spec.name
        if home.node_id != self._node_id():
            raise Unavailable(f"volume {name} is at home on another node", ("volume", name))
        if home.closed:
            raise Unavailable(f"volume {name} moves to another node just now", ("volume", name))
        note = self._engine.volumes.epoch_records().get(name)
        if note is None or note.number != home.number or note.given:  # skip the lock otherwise: a sync may hold it
            await self._become_primary(home)

    def _needs_promotion(self, home: VolumeHome) -> bool:
        """Return whether this node is the primary but its volume does not hold this epoch's data yet, and must not be replicated."""
        note = self._engine.volumes.epoch_records().get(home.spec.name)
        is_older = (
            note.number < home.number if note is not None else self._replica_store.get(home.spec.name) is not None
        )
        return home.node_id == self._node_id() and is_older

    async def _retry_promotion(self, name: str) -> None:
        """Retry promotion without waiting for a task: a stopped service's volume must still be backed up, replicated and moved."""
        while (home := self._placements.get(name)) is not None and self._needs_promotion(home):
            try:
                await self._become_primary(home)
                self._record_error(name, "")
            except (ShoalError, OSError) as error:
                self._record_error(name, str(error))
            await asyncio.sleep(_RETRY_DELAY if self._needs_promotion(home) else 0)

    async def _become_primary(self, home: VolumeHome) -> None:
        """Make the newest local data, whether the replica or the existing volume, the volume of the current epoch."""
        name = home.spec.name
        async with self._locks[name], self._replica_store.locks[name]:
            note = self._engine.volumes.epoch_records().get(name)
            if note is not None and note.number == home.number:
                self._engine.volumes.record_epoch(name, home.number)
                return
            kept = await self._replica_store.recover(name)
            if kept is not None and (note is None or note.number < kept.number):
                await self._wait_until_promotable(name)
                await self._promote_replica(home, kept)
            elif self._volume_exists(name):
                self._engine.volumes.record_epoch(name, home.number)
                await self._replica_store.delete(name)  # the replica is older than the volume, or incomplete
        self.changed.set()

    async def _promote_replica(self, home: VolumeHome, kept: ReplicaMetadata) -> None:
        name = home.spec.name
        if self._volume_exists(name):
            await release_volume(self._engine, name)
            await self._engine.volumes.set_aside(name, home.number)
        await self._engine.volumes.create_from_replica(name, self._replica_store.data_dir(name), kept.labels)
        await self._replica_store.delete(name)
        log.info("a copy is the volume now", volume=name, home=home.number, taken=kept.taken.isoformat())

    def _volume_exists(self, name: str) -> bool:
        return any(info.name == name for info in self._engine.volumes.list())

    def _primary_epoch(self, name: str) -> int:
        home = self._placements.get(name)
        return home.number if home is not None and home.node_id == self._node_id() else 0

    def _find_seed_data(self, name: str) -> Path | None:
        """Return the volume's most recently set-aside data, if any. Much of it may still match, so it can seed a new replica."""
        former = [
            (note.number, aside) for aside, note in self._engine.volumes.epoch_records().items() if note.former == name
        ]
        return Path(self._engine.volumes.get(max(former)[1]).mountpoint) if former else None

    def require_primary(self, name: str, node_id: str) -> None:
        """Raise Forbidden unless `node_id` is the volume's primary and this node is one of its replicas."""
        require_primary(name, self._replica_placement(name), node_id)

    def _replica_placement(self, name: str) -> VolumeHome | None:
        """Return the volume's placement if this node should hold a replica of it."""
        home = self._placements.get(name)
        return home if home is not None and self._is_replica_node(home) else None

    def _is_replica_node(self, home: VolumeHome) -> bool:
        own = self._node_id()
        return home.node_id != own and own in (*home.copies, home.moving)

    # -- sending

    async def run_final_sync(self, name: str, node_id: str) -> None:
        """Run the final sync of a planned move to `node_id`, after all tasks have stopped using the volume. Raises ShoalError."""
        home = self._placements.get(name)
        if home is None:
            raise Unavailable(f"volume {name} has no home", ("volume", name))
        if self._needs_promotion(home):
            raise Unavailable(f"volume {name} has not taken its place here yet", ("volume", name))
        began = datetime.now(UTC)
        sent = await self._sync_replicas(home, [node_id], awaited=True)
        if node_id in sent.failed:
            raise Unavailable(describe_errors(sent.failed[node_id]))
        self._engine.volumes.record_epoch(name, home.number, VolumeHandover(node_id, home.number + 1, began))

    async def _sync_replicas(self, home: VolumeHome, node_ids: Sequence[str], *, awaited: bool = False) -> SyncResult:
        name, peers = home.spec.name, self._engine.sharing.peers
        nodes = [ReplicaClient(peers, id, home.addresses.get(id, ""), name) for id in node_ids]
        sender = VolumeSync(self._engine, home, nodes, lambda: self._tasks, self._last_syncs.get(name), awaited=awaited)
        turn = nullcontext() if awaited else self._sync_slots  # a move must not queue behind other volumes
        async with self._locks[name], turn, peers.use():
            try:
                sent = await sender.run()
            finally:
                self._frozen_seconds[name] += sender.frozen_seconds
                pause = max(
                    sender.frozen_seconds * _FREEZE_COOLDOWN_FACTOR, sender.hook_seconds * _HOOK_COOLDOWN_FACTOR
                )
                self._cooldown_until[name] = time.monotonic() + pause
        self._last_syncs[name], self._sizes[name] = sent, sent.size
        return sent

    def consistent_replicas(self, name: str) -> Sequence[tuple[str, str]]:
        """Return the ID and address of each node that receives crash-consistent replicas of the volume from this node."""
        home = self._placements.get(name)
        addresses = home.addresses if home and home.spec.pause else {}
        return [(id, addresses[id]) for id in self._sync_destinations(home) if id in addresses]

    @asynccontextmanager
    async def pin_replica(self, name: str, node_id: str) -> AsyncIterator[None]:
        """Suspend syncs to `node_id` while the block runs, so that the node can read a stable replica."""
        self._pinned_replicas[name] = node_id
        try:
            async with self._locks[name]:
                pass  # wait for a sync in progress
            yield
        finally:
            del self._pinned_replicas[name]
            if name in self._sync_wakeups:
                self._sync_wakeups[name].set()

    @asynccontextmanager
    async def backup_hooks(self, name: str) -> AsyncIterator[bool]:
        """Run a backup between the volume's hooks, excluding syncs that would run them too. Yield whether to freeze the writers.

        Raises Unavailable.
        """
        home = self._placements.get(name)
        spec = home.spec if home and home.node_id == self._node_id() else VolumeHomeSpec(name=name)
        async with (
            self._locks[name] if spec.before or spec.behind else nullcontext(),
            copy_hooks(self._engine, spec, self._tasks),
        ):
            yield spec.pause

    # -- background work

    async def run(self) -> None:
        await self._replica_store.load()
        self._loaded.set()
        async with asyncio.TaskGroup() as group:
            group.create_task(supervise("sizes of volumes", self._poll_sizes), name="sizes of volumes")
            senders: dict[str, asyncio.Task[None]] = {}
            settlers: dict[str, asyncio.Task[None]] = {}
            while True:
                self._reconcile_needed.clear()
                settlers = {name: task for name, task in settlers.items() if not task.done()}
                for name, home in self._placements.items():
                    if name not in settlers and self._needs_promotion(home):
                        settlers[name] = group.create_task(self._retry_promotion(name), name=f"home of volume {name}")
                sending = {name for name, home in self._placements.items() if self._sync_destinations(home)}
                for name in senders.keys() - sending:
                    senders.pop(name).cancel()
                for name in sending - senders.keys():
                    senders[name] = group.create_task(self._run_sync_loop(name), name=f"copies of volume {name}")
                for event in self._sync_wakeups.values():
                    event.set()
                await wait_event(_RETRY_DELAY if await self._clean_up() else None, self._reconcile_needed)

    def _sync_destinations(self, home: VolumeHome | None) -> list[str]:
        """Return the IDs of the nodes that this node should replicate the volume to."""
        if home is None or home.node_id != self._node_id() or home.closed:
            return []
        return [*dict.fromkeys(id for id in (*home.copies, home.moving) if id and id != home.node_id)]

    async def _run_sync_loop(self, name: str) -> None:
        """Sync the volume periodically.

        A new replica is synced as soon as the freeze budget allows. The destination of a move is synced immediately.
        """
        nudge = self._sync_wakeups[name] = asyncio.Event()
        await self._wait_for_lease()
        while True:
            nudge.clear()
            home, began, rest = self._placements.get(name), time.monotonic(), SYNC_INTERVAL
            moving = home.moving if home else ""
            others = [id for id in self._sync_destinations(home) if id != self._pinned_replicas.get(name)]
            if not self._volume_exists(name) or (home and self._needs_promotion(home)):
                rest = _RETRY_DELAY
            elif home and others:
                self._record_error(name, trouble := await self._try_sync(home, others))
                rest = _RETRY_DELAY if trouble and moving else rest  # a move is waiting
            due = began + max(rest, _SYNC_SPACING_FACTOR * (time.monotonic() - began))
            while (left := max(due, self._cooldown_until.get(name, 0.0)) - time.monotonic()) > 0:
                await wait_event(left, nudge)
                nudge.clear()
                home = self._placements.get(name)
                if {*self._sync_destinations(home)} - {*others}:
                    due = 0.0
                if home and home.moving and home.moving != moving:
                    due = self._cooldown_until[name] = 0.0  # a move is waiting, and the tasks stop soon anyway

    async def _try_sync(self, home: VolumeHome, others: Sequence[str]) -> str:
        """Sync the replicas. Return an error message, or "" if all of them were updated."""
        try:
            sent = await self._sync_replicas(home, others)
        except (ShoalError, OSError) as error:
            return str(error)
        return "; ".join(f"no copy on node {id}: {describe_errors(error)}" for id, error in sent.failed.items())

    def _record_error(self, name: str, trouble: str) -> None:
        if trouble and trouble != self._errors.get(name):
            log.warning("a volume was not copied", volume=name, error=trouble)
        self._errors[name] = trouble
        self.changed.set()

    async def _clean_up(self) -> bool:
        """Demote volumes from earlier epochs and delete unneeded replicas. Return whether anything must be retried."""
        waits = False
        for name, home in self._placements.items():
            try:
                await self._clean_up_volume(name, home)
            except (ShoalError, OSError) as error:
                self._record_error(name, str(error))
                waits = True
        return waits

    async def _clean_up_volume(self, name: str, home: VolumeHome) -> None:
        if home.node_id == self._node_id():
            if (
                self._volume_exists(name)
                and name not in self._engine.volumes.epoch_records()
                and self._replica_store.get(name) is None
            ):
                self._engine.volumes.record_epoch(name, home.number)  # the volume predates its placement
                self.changed.set()
            return
        note = self._engine.volumes.epoch_records().get(name)
        if note is not None and note.number < home.number:
            async with self._locks[name], self._replica_store.locks[name]:
                await self._demote(name, home)
            self._record_error(name, "")
        if name in self._replica_store.get_all() and not self._is_replica_node(home):
            async with self._replica_store.locks[name]:
                kept = self._replica_store.get(name)
                if kept is None or kept.number <= home.number:
                    await self._replica_store.delete(name)
                    self.changed.set()

    async def _demote(self, name: str, home: VolumeHome) -> None:
        """Turn a former primary's volume into a replica if the new primary received all of its data. Otherwise, set it aside."""
        volumes = self._engine.volumes
        await release_volume(self._engine, name)
        given = volumes.epoch_records()[name].given
        if (
            given is None
            or (given.to, given.number) != (home.node_id, home.number)
            or has_writer_since(self._engine, name, given.at)
        ):
            aside = await volumes.set_aside(name, home.number)
            log.warning("a volume of an earlier home was set aside", volume=name, aside=aside)
            return
        labels, size = labels_for_replica(volumes.get(name)), self._sizes.get(name, 0)
        kept = ReplicaMetadata(id=hex_id()[:16], number=given.number - 1, taken=given.at, size=size, labels=labels)
        await self._replica_store.adopt_volume(name, kept, lambda place: volumes.move_out(name, place))

    async def _poll_sizes(self) -> None:
        """Periodically measure the volumes that have no replicas. Syncs report the sizes of the others."""
        while True:
            for name, home in self._placements.items():
                if home.node_id == self._node_id() and not self._sync_destinations(home) and self._volume_exists(name):
                    folder = Path(self._engine.volumes.get(name).mountpoint)
                    size = await asyncio.to_thread(disk_usage, folder)
                    if size != self._sizes.get(name):
                        self._sizes[name] = size
                        self.changed.set()
            await asyncio.sleep(_SIZE_POLL_INTERVAL)
