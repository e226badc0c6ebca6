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
from common.lasting import lasting
from common.metrics import Page
from common.model import Task, VolumeHome, VolumeHomeSpec, VolumeState
from common.within import within
from worker.copies.delivery import Node, words
from worker.copies.pause import is_used, let_go, prepared
from worker.copies.reading import Readings
from worker.copies.receiving import Receiver, check_home
from worker.copies.sending import Sender, Sent
from worker.copies.shelf import Kept, Shelf
from worker.engine.container.signals import Signal
from worker.images.differences import disk_usage
from worker.node.locks import Locks
from worker.node.node import Engine
from worker.sharing.server import PeerRoute
from worker.volumes.base import labels_for_replica
from worker.volumes.notes import Given

EVERY = 60.0  # seconds between the copies of a volume
_PAUSES = 100  # times as long as a pause until the next one: containers stand still for at most 1 % of the time
_COMMANDS = 20  # the same for users' commands
_WORK = 5  # times as long as a run until the next one
_SIZES = 600.0  # seconds between looks at how large volumes are
_AGAIN = 10.0  # seconds until what could not be done is tried again

log = structlog.get_logger()


async def _at_once(name: str = "") -> None:
    pass


class Copies:
    """`node_id`: this node's own, which changes when it joins another cluster. `changed` is set when `states` may say something else.

    So that two never write (worker/lease): nobody gets a copy before `counted` returns, as from then on tasks end here when no manager is
    heard; and no copy becomes the volume of this name before `free` does, as it may have promised to wait.
    """

    def __init__(
        self,
        engine: Engine,
        node_id: Callable[[], str],
        counted: Callable[[], Awaitable[None]] = _at_once,
        free: Callable[[str], Awaitable[None]] = _at_once,
    ) -> None:
        self.changed = asyncio.Event()
        self._engine = engine
        self._node_id = node_id
        self._counted = counted
        self._free = free
        self._shelf = Shelf(engine.volumes.copies, self._former)
        self.readings = Readings(self._shelf)
        self._loaded = asyncio.Event()
        self._homes: Mapping[str, VolumeHome] = {}  # by volume
        self._tasks: Mapping[str, Task] = {}  # by ID
        self._news = asyncio.Event()
        self._told: Signal[None] = Signal()
        self._nudges: dict[str, asyncio.Event] = {}  # of volumes that are copied from here
        self._sent: dict[str, Sent] = {}
        self._pauses: dict[str, float] = {}  # until when containers are left alone
        self._paused = defaultdict[str, float](float)  # seconds for which containers stood still, by volume
        self._sizes: dict[str, int] = {}
        self._trouble: dict[str, str] = {}
        self._read: dict[str, str] = {}  # volumes whose copy is read by the node that has it
        self._locks = Locks()  # of what is done with each volume of this node
        self._turns = asyncio.Semaphore(max(1, (os.cpu_count() or 1) // 2))
        engine.volumes.number_of = self._number_of

    def routes(self) -> Sequence[PeerRoute]:
        """For the peer port."""
        return Receiver(self._shelf, self._copied_home, self._told, self.changed.set).routes()

    def want(self, homes: Mapping[str, VolumeHome], tasks: Mapping[str, Task] | None = None) -> None:
        """Apply this node's assignments: `homes` by any key, and by ID the `tasks`, which declare the volumes' commands."""
        self._tasks = tasks or {}
        self._homes = {home.spec.name: home for home in homes.values()}
        self.readings.end(lambda name: (home := self._copied_home(name)) is not None and not home.closed)
        self._news.set()
        self._told.fire(None)

    def states(self) -> Mapping[str, VolumeState]:
        """By volume, of all that have a home, or had one here. Nothing but defaults where nothing of it is here."""
        notes, kept = self._engine.volumes.notes(), self._shelf.all()
        aside: dict[str, list[str]] = {}
        for name, note in notes.items():
            if note.former:
                aside.setdefault(note.former, []).append(name)
        here = {name for name, note in notes.items() if not note.former}
        return {name: self._state(name, sorted(aside.get(name, ()))) for name in {*self._homes, *here, *kept, *aside}}

    def _state(self, name: str, aside: list[str]) -> VolumeState:
        note, kept = self._engine.volumes.notes().get(name), self._shelf.get(name)
        state = VolumeState(aside=aside, trouble=self._trouble.get(name, ""))
        if kept is not None:
            return replace(state, number=kept.number, taken=kept.taken, size=kept.size)
        if note is not None and not note.former:
            return replace(state, number=note.number, size=self._sizes.get(name, 0))
        return state

    def page(self) -> Page:
        """For Prometheus."""
        made, paused = Page("shoal_volume_"), [((name,), seconds) for name, seconds in self._paused.items()]
        made.counters(
            "paused_seconds", "For how long containers stood still for copies of the volume", ("volume",), paused
        )
        return made

    # -- where the home is here

    async def ready(self, names: Sequence[str]) -> None:
        """Return once a task may use these volumes here. Raises Unavailable with the reason why not; volumes without a home are free."""
        await self._loaded.wait()
        for name in names:
            if home := self._homes.get(name):
                await self._ready(home)

    async def _ready(self, home: VolumeHome) -> None:
        name = home.spec.name
        if home.node_id != self._node_id():
            raise Unavailable(f"volume {name} is at home on another node", ("volume", name))
        if home.closed:
            raise Unavailable(f"volume {name} moves to another node just now", ("volume", name))
        note = self._engine.volumes.notes().get(name)
        if note is None or note.number != home.number or note.given:  # else no task waits for a copy that is on its way
            await self._settle_in(home)

    def _is_behind(self, home: VolumeHome) -> bool:
        """Whether the home is here, and what has the volume's name here is not its data yet. Nobody may get that as a copy."""
        note = self._engine.volumes.notes().get(home.spec.name)
        is_older = note.number < home.number if note is not None else self._shelf.get(home.spec.name) is not None
        return home.node_id == self._node_id() and is_older

    async def _keep_settling(self, name: str) -> None:
        """Also where no task comes: the volume of a service that is stopped is saved, copied and moved as any other."""
        while (home := self._homes.get(name)) is not None and self._is_behind(home):
            try:
                await self._settle_in(home)
                self._note(name, "")
            except (ShoalError, OSError) as error:
                self._note(name, str(error))
            await asyncio.sleep(_AGAIN if self._is_behind(home) else 0)

    async def _settle_in(self, home: VolumeHome) -> None:
        """The newest that this node has of the volume becomes the data of this home."""
        name = home.spec.name
        async with self._locks[name], self._shelf.locks[name]:
            note = self._engine.volumes.notes().get(name)
            if note is not None and note.number == home.number:
                self._engine.volumes.note(name, home.number)
                return
            kept = await self._shelf.settled(name)
            if kept is not None and (note is None or note.number < kept.number):
                await self._free(name)
                await self._take_over(home, kept)
            elif self._exists(name):
                self._engine.volumes.note(name, home.number)
                await self._shelf.drop(name)  # it is older than the volume, or was never complete
        self.changed.set()

    async def _take_over(self, home: VolumeHome, kept: Kept) -> None:
        name = home.spec.name
        if self._exists(name):
            await let_go(self._engine, name)
            await self._engine.volumes.set_aside(name, home.number)
        await self._engine.volumes.take_over(name, self._shelf.data(name), kept.labels)
        await self._shelf.drop(name)
        log.info("a copy is the volume now", volume=name, home=home.number, taken=kept.taken.isoformat())

    def _exists(self, name: str) -> bool:
        return any(info.name == name for info in self._engine.volumes.list())

    def _number_of(self, name: str) -> int:
        home = self._homes.get(name)
        return home.number if home is not None and home.node_id == self._node_id() else 0

    def _former(self, name: str) -> Path | None:
        """What this node had of the volume when it was its home itself: most of it may still be the same."""
        former = [(note.number, aside) for aside, note in self._engine.volumes.notes().items() if note.former == name]
        return Path(self._engine.volumes.get(max(former)[1]).mountpoint) if former else None

    def check_home(self, name: str, node_id: str) -> None:
        """Raises Forbidden where the node is not the home of a volume with a copy here."""
        check_home(name, self._copied_home(name), node_id)

    def _copied_home(self, name: str) -> VolumeHome | None:
        """The volume's home, where this node is to have a copy."""
        home = self._homes.get(name)
        return home if home is not None and self._is_copied_here(home) else None

    def _is_copied_here(self, home: VolumeHome) -> bool:
        own = self._node_id()
        return home.node_id != own and own in (*home.copies, home.moving)

    # -- sending

    async def last_copy(self, name: str, node_id: str) -> None:
        """The node has all that the volume has. For moves: no task uses it any more. Raises ShoalError."""
        home = self._homes.get(name)
        if home is None:
            raise Unavailable(f"volume {name} has no home", ("volume", name))
        if self._is_behind(home):
            raise Unavailable(f"volume {name} has not taken its place here yet", ("volume", name))
        began = datetime.now(UTC)
        sent = await self._send(home, [node_id], awaited=True)
        if node_id in sent.failed:
            raise Unavailable(words(sent.failed[node_id]))
        self._engine.volumes.note(name, home.number, Given(node_id, home.number + 1, began))

    async def _send(self, home: VolumeHome, node_ids: Sequence[str], *, awaited: bool = False) -> Sent:
        name, peers = home.spec.name, self._engine.sharing.peers
        nodes = [Node(peers, id, home.addresses.get(id, ""), name) for id in node_ids]
        sender = Sender(self._engine, home, nodes, lambda: self._tasks, self._sent.get(name), awaited=awaited)
        turn = nullcontext() if awaited else self._turns  # no service is down for as long as another volume takes
        async with self._locks[name], turn, peers.use():
            try:
                sent = await sender.send()
            finally:
                self._paused[name] += sender.paused
                pause = max(sender.paused * _PAUSES, sender.commands * _COMMANDS)
                self._pauses[name] = time.monotonic() + pause
        self._sent[name], self._sizes[name] = sent, sent.size
        return sent

    def nodes_of(self, name: str) -> Sequence[tuple[str, str]]:
        """Ids and addresses of nodes that get copies of the volume from here, each as it was at one moment."""
        home = self._homes.get(name)
        addresses = home.addresses if home and home.spec.pause else {}
        return [(id, addresses[id]) for id in self._others(home) if id in addresses]

    @asynccontextmanager
    async def left_alone(self, name: str, node_id: str) -> AsyncIterator[None]:
        """While the block runs, the node reads the copy that it has, and gets no other one."""
        self._read[name] = node_id
        try:
            async with self._locks[name]:
                pass  # what is on its way arrives first
            yield
        finally:
            del self._read[name]
            if name in self._nudges:
                self._nudges[name].set()

    @asynccontextmanager
    async def prepared(self, name: str) -> AsyncIterator[bool]:
        """For a backup: the block runs between the user's commands, which no copy runs meanwhile. Says whether containers are to stand
        still. Raises Unavailable."""
        home = self._homes.get(name)
        spec = home.spec if home and home.node_id == self._node_id() else VolumeHomeSpec(name=name)
        async with (
            self._locks[name] if spec.before or spec.behind else nullcontext(),
            prepared(self._engine, spec, self._tasks),
        ):
            yield spec.pause

    # -- what goes on all the time

    async def run(self) -> None:
        """For ever."""
        await self._shelf.load()
        self._loaded.set()
        async with asyncio.TaskGroup() as group:
            group.create_task(lasting("sizes of volumes", self._measure), name="sizes of volumes")
            senders: dict[str, asyncio.Task[None]] = {}
            settlers: dict[str, asyncio.Task[None]] = {}
            while True:
                self._news.clear()
                settlers = {name: task for name, task in settlers.items() if not task.done()}
                for name, home in self._homes.items():
                    if name not in settlers and self._is_behind(home):
                        settlers[name] = group.create_task(self._keep_settling(name), name=f"home of volume {name}")
                sending = {name for name, home in self._homes.items() if self._others(home)}
                for name in senders.keys() - sending:
                    senders.pop(name).cancel()
                for name in sending - senders.keys():
                    senders[name] = group.create_task(self._keep_copied(name), name=f"copies of volume {name}")
                for event in self._nudges.values():
                    event.set()
                await within(_AGAIN if await self._tidy() else None, self._news)

    def _others(self, home: VolumeHome | None) -> list[str]:
        """Nodes that are to get copies from here."""
        if home is None or home.node_id != self._node_id() or home.closed:
            return []
        return [*dict.fromkeys(id for id in (*home.copies, home.moving) if id and id != home.node_id)]

    async def _keep_copied(self, name: str) -> None:
        """Copy the volume again and again. A new node gets its copy at once, unless containers would stand still too often. One to
        which the volume is to move does not wait for that."""
        nudge = self._nudges[name] = asyncio.Event()
        await self._counted()
        while True:
            nudge.clear()
            home, began, rest = self._homes.get(name), time.monotonic(), EVERY
            moving = home.moving if home else ""
            others = [id for id in self._others(home) if id != self._read.get(name)]
            if not self._exists(name) or (home and self._is_behind(home)):
                rest = _AGAIN
            elif home and others:
                self._note(name, trouble := await self._attempt(home, others))
                rest = _AGAIN if trouble and moving else rest  # somebody waits for that
            due = began + max(rest, _WORK * (time.monotonic() - began))
            while (left := max(due, self._pauses.get(name, 0.0)) - time.monotonic()) > 0:
                await within(left, nudge)
                nudge.clear()
                home = self._homes.get(name)
                if {*self._others(home)} - {*others}:
                    due = 0.0
                if home and home.moving and home.moving != moving:
                    due = self._pauses[name] = 0.0  # somebody waits for that, and its tasks stop soon in any case

    async def _attempt(self, home: VolumeHome, others: Sequence[str]) -> str:
        """Why not all of them have a new copy; "" where they do."""
        try:
            sent = await self._send(home, others)
        except (ShoalError, OSError) as error:
            return str(error)
        return "; ".join(f"no copy on node {id}: {words(error)}" for id, error in sent.failed.items())

    def _note(self, name: str, trouble: str) -> None:
        if trouble and trouble != self._trouble.get(name):
            log.warning("a volume was not copied", volume=name, error=trouble)
        self._trouble[name] = trouble
        self.changed.set()

    async def _tidy(self) -> bool:
        """Put away what is of earlier homes, and copies that are not wanted any more. True where something has to wait."""
        waits = False
        for name, home in self._homes.items():
            try:
                await self._put_away(name, home)
            except (ShoalError, OSError) as error:
                self._note(name, str(error))
                waits = True
        return waits

    async def _put_away(self, name: str, home: VolumeHome) -> None:
        if home.node_id == self._node_id():
            if self._exists(name) and name not in self._engine.volumes.notes() and self._shelf.get(name) is None:
                self._engine.volumes.note(name, home.number)  # it was there before homes were
                self.changed.set()
            return
        note = self._engine.volumes.notes().get(name)
        if note is not None and note.number < home.number:
            async with self._locks[name], self._shelf.locks[name]:
                await self._leave(name, home)
            self._note(name, "")
        if name in self._shelf.all() and not self._is_copied_here(home):
            async with self._shelf.locks[name]:
                kept = self._shelf.get(name)
                if kept is None or kept.number <= home.number:
                    await self._shelf.drop(name)
                    self.changed.set()

    async def _leave(self, name: str, home: VolumeHome) -> None:
        """The volume has another home now. Where that got all that is here, this is a copy; else nobody knows what it is good for."""
        volumes = self._engine.volumes
        await let_go(self._engine, name)
        given = volumes.notes()[name].given
        if (
            given is None
            or (given.to, given.number) != (home.node_id, home.number)
            or is_used(self._engine, name, given.at)
        ):
            aside = await volumes.set_aside(name, home.number)
            log.warning("a volume of an earlier home was set aside", volume=name, aside=aside)
            return
        labels, size = labels_for_replica(volumes.get(name)), self._sizes.get(name, 0)
        kept = Kept(id=hex_id()[:16], number=given.number - 1, taken=given.at, size=size, labels=labels)
        await self._shelf.adopt(name, kept, lambda place: volumes.give_away(name, place))

    async def _measure(self) -> None:
        """Sizes of volumes that are at home here; a run tells those of volumes with copies."""
        while True:
            for name, home in self._homes.items():
                if home.node_id == self._node_id() and not self._others(home) and self._exists(name):
                    folder = Path(self._engine.volumes.get(name).mountpoint)
                    size = await asyncio.to_thread(disk_usage, folder)
                    if size != self._sizes.get(name):
                        self._sizes[name] = size
                        self.changed.set()
            await asyncio.sleep(_SIZES)
