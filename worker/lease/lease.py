"""The daemon's side of the lease: which tasks have to end when nothing is heard of the managers, and since when their time counts.

The guard (guard.py) ends them. Here is what it reads, and that there is one; and no task begins whose time is over.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import structlog

from common.durable import write_file
from common.errors import Conflict, NotFound, Unavailable
from common.model import VolumeHome
from common.within import within
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.lifecycle.stopping import grace_of, stop_signal
from worker.lease import terms
from worker.lease.deadlines import Known, leased, span, stop_at
from worker.lease.guard import WAKE
from worker.lease.terms import Term
from worker.node.beside import start_beside
from worker.node.node import Engine
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import Layout

PATIENCE = 10.0  # seconds that a task's start waits for a sign of the managers
LOOK = 1.0  # seconds between looks at the guard

log = structlog.get_logger()


def boot_time() -> float:
    """Seconds since the machine's start, also those in which it slept."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def boot_id() -> str:
    """Another one after each start of the machine."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


class Lease:
    """`node_id` is this node's at the moment."""

    def __init__(self, engine: Engine, node_id: Callable[[], str], clock: Callable[[], float] = boot_time) -> None:
        self._engine = engine
        self._node_id = node_id
        self._clock = clock
        self._folder = engine.settings.state / "lease"
        self._heard, self._news = asyncio.Event(), asyncio.Event()
        self._written: Sequence[tuple[Sequence[VolumeHome], Term]] = []  # what the guard's file has
        self._alarm = 0.0  # when the guard looks again by itself, or sooner
        self.homes: Mapping[str, VolumeHome] = {}  # all that this node knows of, by the volume's name
        self.volumes: Mapping[str, VolumeHome] = {}  # those whose place another node could take
        self.known = Known(max((since for since, _ in terms.read(self._folder) if since <= clock()), default=0.0))

    def want(self, homes: Iterable[VolumeHome]) -> None:
        """These are the volumes' homes that the node knows of."""
        self.homes = {home.spec.name: home for home in homes}
        before, self.volumes = self.volumes, leased(self.homes, self._node_id())
        if self.volumes or before:
            self._news.set()
            self._heard.set()  # who waits to begin may have lost its volume

    def sign(self) -> float:
        """What the next sign of life tells the managers: the time, where it matters that they know it; else 0.

        Once time counts, it is renewed for good: else a task whose volume gets its first copy a day later would be late by a day.
        """
        return self._clock() if self.volumes or self.known.managers else 0.0

    def hear(self, at: float) -> None:
        """The leader surely knows of the sign of life that told this time."""
        if at > self.known.managers:
            self.known.managers = at
            self._renew()

    def promised(self, home: VolumeHome, asked: float) -> None:
        """All who could take this node's place wait, from when they were asked."""
        self.known.promised(home, asked)
        self._renew()

    async def certain(self) -> None:
        """Return once the leader is known to know of this node. Before that nobody may get a copy, since no time counts yet after which
        tasks end here."""
        while not self.known.managers:
            self._heard.clear()
            await self._heard.wait()

    def left(self, container: Container) -> float | None:
        """Seconds until it has to begin its end, negative where it is late; None where nothing of it could start elsewhere."""
        homes = self._homes(container)
        return self.known.since(homes) + self._term(container, homes).stop - self._clock() if homes else None

    async def begin(self, container: Container) -> None:
        """Return once the task may start. Raises Unavailable where its volumes may be in use elsewhere by now, or nobody could end it."""
        (container.bundle / terms.ENDED).unlink(missing_ok=True)
        if not (homes := self._homes(container)):
            return
        name, until = homes[0].spec.name, self._clock() + PATIENCE
        while (left := self.left(container)) is None or left <= 0:
            if left is None:
                raise Unavailable(
                    f"volume {name} was moved, changed or removed while the task waited to start", ("volume", name)
                )
            self._heard.clear()
            if not await within(max(until - self._clock(), 0), self._heard):
                raise Unavailable(
                    f"the managers do not answer, and may have started a copy of volume {name} on another node: "
                    "the task can start here once they are heard again",
                    ("volume", name),
                )
        self._write()
        self._news.set()

    async def check(self, container: Container) -> None:
        """Once it has started: this process may have stood still since `begin`, for longer than the task's time lasted."""
        if self._is_late(container):
            terms.mark(Layout(container.id, container.bundle).pid_file)
            with suppress(Conflict, NotFound):
                await self._engine.containers.kill(container.id)

    def _is_late(self, container: Container) -> bool:
        """Before the leader first knows of this node, no time counts, and nobody has a copy (`certain`)."""
        homes = self._homes(container)
        return bool(homes) and self.known.since(homes) > 0 and (self.left(container) or 0) <= 0

    def reason(self, container: Container) -> str:
        """Why a task was ended, where that was because its time was over; else ""."""
        if container.goes_on or not (container.bundle / terms.ENDED).exists():
            return ""
        return "ended because this node did not hear the managers, which may start a copy of its volumes elsewhere"

    async def run(self) -> None:
        """Keep a guard where there is something to end, for ever."""
        while True:
            if not (self.volumes or self._written):
                await self._news.wait()
            self._news.clear()
            try:
                await self._look()
            except (OSError, Unavailable, subprocess.SubprocessError) as error:
                log.error("tasks whose volumes have copies would not end in time without this daemon", error=str(error))
            await within(LOOK, self._news)

    async def _look(self) -> None:
        self._write()
        now, pending = self._clock(), [(self.known.since(homes), term) for homes, term in self._written]
        soonest = min((since + term.stop for since, term in pending if since), default=float("inf"))
        is_news = soonest < self._alarm or self._alarm < now
        self._alarm = soonest
        there = self._folder.exists() and _wake(self._folder / WAKE, is_news)
        if not there and any(since and now < since + term.end for since, term in pending):
            await asyncio.to_thread(start_beside, "worker.lease.guard", str(self._folder), self._folder / "log")

    # -- the guard's file

    def _write(self) -> None:
        """Raises Unavailable where that is not possible."""
        tasks = [each for each in self._engine.containers.list() if not each.over] if self.volumes else []
        wanted = [(homes, self._term(each, homes)) for each in tasks if (homes := self._homes(each))]
        if wanted == self._written:
            return
        since = [self.known.since(homes) for homes, _ in wanted]
        try:
            self._folder.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_file(self._folder / terms.FILE, terms.packed(since, [term for _, term in wanted]), durable=False)
        except OSError as error:
            raise Unavailable(f"{self._folder} cannot be written: {error.strerror}") from None
        self._written = wanted

    def _renew(self) -> None:
        self._heard.set()
        if self._written:
            with suppress(OSError):  # then they end too soon, not too late
                terms.renew(self._folder, [self.known.since(homes) for homes, _ in self._written])

    def _homes(self, container: Container) -> list[VolumeHome]:
        """Of the volumes by which it has to end in time. Users' own containers are their business."""
        if not self.volumes or TASK_LABEL not in container.labels or container.removing:
            return []
        written = {point.name for point in container.record.mounts if point.type == "volume" and point.rw}
        return [home for name, home in self.volumes.items() if name in written]

    def _term(self, container: Container, homes: Sequence[VolumeHome]) -> Term:
        end = span(homes)
        group = Cgroup(f"{self._engine.settings.cgroup_root}/{container.id}")
        number = stop_signal(container)
        return Term(
            stop=stop_at(end, grace_of(container) if number != signal.SIGKILL else 0),
            end=end,
            signal=number,
            pid_file=str(Layout(container.id, container.bundle).pid_file),
            group=str(group.folder("pids")),
            freezer=str(group.thawing[0]),
        )


def _wake(fifo: Path, is_news: bool) -> bool:
    """Whether there is a guard; it looks at once at what is new. Raises OSError."""
    if not fifo.exists():
        os.mkfifo(fifo, 0o600)
    try:
        file = os.open(fifo, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:  # nobody reads there
        return False
    try:
        if is_news:
            with suppress(BlockingIOError):
                os.write(file, b"!")
    finally:
        os.close(file)
    return True
