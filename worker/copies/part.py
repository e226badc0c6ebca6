"""Copies of volumes, as the rest of the daemon uses them: what the managers want of volumes' homes is told here, and what this node has of
them is asked here.

Of each volume whose home this node is, the other nodes that the managers chose get a copy about once a minute. What this node has of an
earlier home is set aside, once nobody uses it. A copy becomes the volume when this node becomes the home.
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

from common.errors import ShoalError, Unavailable
from common.ids import hex_id
from common.lasting import supervise
from common.metrics import MetricsPage
from common.model import Task, VolumeHome, VolumeHomeSpec, VolumeState
from common.within import wait_event
from worker.copies.delivery import ReplicaClient, describe_errors
from worker.copies.pause import copy_hooks, has_writer_since, release_volume
from worker.copies.reading import ReplicaReaders
from worker.copies.receiving import ReplicaReceiver, require_primary
from worker.copies.sending import SyncResult, VolumeSync
from worker.copies.shelf import ReplicaMetadata, ReplicaStore
from worker.engine.container.signals import RecurringEvent
from worker.images.differences import disk_usage
from worker.node.locks import KeyedLocks
from worker.node.node import Engine
from worker.sharing.server import PeerRoute
from worker.volumes.base import labels_for_replica
from worker.volumes.notes import VolumeHandover

SYNC_INTERVAL = 60.0  # seconds between the copies of a volume
_FREEZE_COOLDOWN_FACTOR = (
    100  # times as long as a pause until the next one: containers stand still for at most 1 % of the time
)
_HOOK_COOLDOWN_FACTOR = 20  # the same for users' commands
_SYNC_SPACING_FACTOR = 5  # times as long as a run until the next one
_SIZE_POLL_INTERVAL = 600.0  # seconds between looks at how large volumes are
_RETRY_DELAY = 10.0  # seconds until what could not be done is tried again

log = structlog.get_logger()


async def _no_wait(name: str = "") -> None:
    pass


class VolumeReplicator:
    """`node_id`: this node's own, which changes when it joins another cluster. `changed` is set when `states` may say something else.

    So that two never write (worker/lease): nobody gets a copy before `counted` returns, as from then on tasks end here when no manager is
    heard; and no copy becomes the volume of this name before `free` does, as it may have promised to wait.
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
        self._placements: Mapping[str, VolumeHome] = {}  # by volume
        self._tasks: Mapping[str, Task] = {}  # by ID
        self._reconcile_needed = asyncio.Event()
        self._placements_changed: RecurringEvent[None] = RecurringEvent()
        self._sync_wakeups: dict[str, asyncio.Event] = {}  # of volumes that are copied from here
        self._last_syncs: dict[str, SyncResult] = {}
        self._cooldown_until: dict[str, float] = {}  # until when containers are left alone
        self._frozen_seconds = defaultdict[str, float](float)  # seconds for which containers stood still, by volume
        self._sizes: dict[str, int] = {}
        self._errors: dict[str, str] = {}
        self._pinned_replicas: dict[str, str] = {}  # volumes whose copy is read by the node that has it
        self._locks = KeyedLocks()  # of what is done with each volume of this node
        self._sync_slots = asyncio.Semaphore(max(1, (os.cpu_count() or 1) // 2))
        engine.volumes.number_of = self._primary_epoch

    def routes(self) -> Sequence[PeerRoute]:
        """For the peer port."""
        return ReplicaReceiver(
            self._replica_store, self._replica_placement, self._placements_changed, self.changed.set
        ).routes()

    def set_desired(self, homes: Mapping[str, VolumeHome], tasks: Mapping[str, Task] | None = None) -> None:
        """Apply this node's assignments: `homes` by any key, and by ID the `tasks`, which declare the volumes' commands."""
        self._tasks = tasks or {}
        self._placements = {home.spec.name: home for home in homes.values()}
        self.replica_readers.interrupt_unless(
            lambda name: (home := self._replica_placement(name)) is not None and not home.closed
        )
        self._reconcile_needed.set()
        self._placements_changed.fire(None)

    def states(self) -> Mapping[str, VolumeState]:
        """By volume, of all that have a home, or had one here. Nothing but defaults where nothing of it is here."""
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
        """For Prometheus."""
        made, paused = (
            MetricsPage("shoal_volume_"),
            [((name,), seconds) for name, seconds in self._frozen_seconds.items()],
        )
        made.counters(
            "paused_seconds", "For how long containers stood still for copies of the volume", ("volume",), paused
        )
        return made

    # -- where the home is here

    async def ensure_ready(self, names: Sequence[str]) -> None:
        """Return once a task may use these volumes here. Raises Unavailable with the reason why not; volumes without a home are free."""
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
        if note is None or note.number != home.number or note.given:  # else no task waits for a copy that is on its way
            await self._become_primary(home)

    def _needs_promotion(self, home: VolumeHome) -> bool:
        """Whether the home is here, and what has the volume's name here is not its data yet. Nobody may get that as a copy."""
        note = self._engine.volumes.epoch_records().get(home.spec.name)
        is_older = (
            note.number < home.number if note is not None else self._replica_store.get(home.spec.name) is not None
        )
        return home.node_id == self._node_id() and is_older

    async def _retry_promotion(self, name: str) -> None:
        """Also where no task comes: the volume of a service that is stopped is saved, copied and moved as any other."""
        while (home := self._placements.get(name)) is not None and self._needs_promotion(home):
            try:
                await self._become_primary(home)
                self._record_error(name, "")
            except (ShoalError, OSError) as error:
                self._record_error(name, str(error))
            await asyncio.sleep(_RETRY_DELAY if self._needs_promotion(home) else 0)

    async def _become_primary(self, home: VolumeHome) -> None:
        """The newest that this node has of the volume becomes the data of this home."""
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
                await self._replica_store.delete(name)  # it is older than the volume, or was never complete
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
        """What this node had of the volume when it was its home itself: most of it may still be the same."""
        former = [
            (note.number, aside) for aside, note in self._engine.volumes.epoch_records().items() if note.former == name
        ]
        return Path(self._engine.volumes.get(max(former)[1]).mountpoint) if former else None

    def require_primary(self, name: str, node_id: str) -> None:
        """Raises Forbidden where the node is not the home of a volume with a copy here."""
        require_primary(name, self._replica_placement(name), node_id)

    def _replica_placement(self, name: str) -> VolumeHome | None:
        """The volume's home, where this node is to have a copy."""
        home = self._placements.get(name)
        return home if home is not None and self._is_replica_node(home) else None

    def _is_replica_node(self, home: VolumeHome) -> bool:
        own = self._node_id()
        return home.node_id != own and own in (*home.copies, home.moving)

    # -- sending

    async def run_final_sync(self, name: str, node_id: str) -> None:
        """The node has all that the volume has. For moves: no task uses it any more. Raises ShoalError."""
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
        turn = nullcontext() if awaited else self._sync_slots  # no service is down for as long as another volume takes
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
        """Ids and addresses of nodes that get copies of the volume from here, each as it was at one moment."""
        home = self._placements.get(name)
        addresses = home.addresses if home and home.spec.pause else {}
        return [(id, addresses[id]) for id in self._sync_destinations(home) if id in addresses]

    @asynccontextmanager
    async def pin_replica(self, name: str, node_id: str) -> AsyncIterator[None]:
        """While the block runs, the node reads the copy that it has, and gets no other one."""
        self._pinned_replicas[name] = node_id
        try:
            async with self._locks[name]:
                pass  # what is on its way arrives first
            yield
        finally:
            del self._pinned_replicas[name]
            if name in self._sync_wakeups:
                self._sync_wakeups[name].set()

    @asynccontextmanager
    async def backup_hooks(self, name: str) -> AsyncIterator[bool]:
        """For a backup: the block runs between the user's commands, which no copy runs meanwhile. Says whether containers are to stand
        still. Raises Unavailable."""
        home = self._placements.get(name)
        spec = home.spec if home and home.node_id == self._node_id() else VolumeHomeSpec(name=name)
        async with (
            self._locks[name] if spec.before or spec.behind else nullcontext(),
            copy_hooks(self._engine, spec, self._tasks),
        ):
            yield spec.pause

    # -- what goes on all the time

    async def run(self) -> None:
        """For ever."""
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
        """Nodes that are to get copies from here."""
        if home is None or home.node_id != self._node_id() or home.closed:
            return []
        return [*dict.fromkeys(id for id in (*home.copies, home.moving) if id and id != home.node_id)]

    async def _run_sync_loop(self, name: str) -> None:
        """Copy the volume again and again. A new node gets its copy at once, unless containers would stand still too often. One to
        which the volume is to move does not wait for that."""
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
                rest = _RETRY_DELAY if trouble and moving else rest  # somebody waits for that
            due = began + max(rest, _SYNC_SPACING_FACTOR * (time.monotonic() - began))
            while (left := max(due, self._cooldown_until.get(name, 0.0)) - time.monotonic()) > 0:
                await wait_event(left, nudge)
                nudge.clear()
                home = self._placements.get(name)
                if {*self._sync_destinations(home)} - {*others}:
                    due = 0.0
                if home and home.moving and home.moving != moving:
                    due = self._cooldown_until[name] = (
                        0.0  # somebody waits for that, and its tasks stop soon in any case
                    )

    async def _try_sync(self, home: VolumeHome, others: Sequence[str]) -> str:
        """Why not all of them have a new copy; "" where they do."""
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
        """Put away what is of earlier homes, and copies that are not wanted any more. True where something has to wait."""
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
                self._engine.volumes.record_epoch(name, home.number)  # it was there before homes were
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
        """The volume has another home now. Where that got all that is here, this is a copy; else nobody knows what it is good for."""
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
        """Sizes of volumes that are at home here; a run tells those of volumes with copies."""
        while True:
            for name, home in self._placements.items():
                if home.node_id == self._node_id() and not self._sync_destinations(home) and self._volume_exists(name):
                    folder = Path(self._engine.volumes.get(name).mountpoint)
                    size = await asyncio.to_thread(disk_usage, folder)
                    if size != self._sizes.get(name):
                        self._sizes[name] = size
                        self.changed.set()
            await asyncio.sleep(_SIZE_POLL_INTERVAL)
