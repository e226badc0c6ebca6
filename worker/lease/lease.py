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
from common.within import wait_event
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.lifecycle.stopping import stop_grace_period, stop_signal
from worker.lease import terms
from worker.lease.deadlines import LeaseClock, lease_duration, select_leased_volumes, stop_signal_delay
from worker.lease.guard import WAKE_FIFO
from worker.lease.terms import FencingDeadline
from worker.node.beside import start_detached
from worker.node.node import Engine
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import BundleLayout

LEASE_WAIT_TIMEOUT = 10.0  # seconds that a task's start waits for a sign of the managers
WATCHDOG_POLL_INTERVAL = 1.0  # seconds between looks at the guard

log = structlog.get_logger()


def boot_time() -> float:
    """Seconds since the machine's start, also those in which it slept."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def boot_id() -> str:
    """Another one after each start of the machine."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


class VolumeLease:
    """`node_id` is this node's at the moment."""

    def __init__(self, engine: Engine, node_id: Callable[[], str], clock: Callable[[], float] = boot_time) -> None:
        self._engine = engine
        self._node_id = node_id
        self._clock = clock
        self._directory = engine.settings.state / "lease"
        self._lease_updated, self._deadlines_changed = asyncio.Event(), asyncio.Event()
        self._written_deadlines: Sequence[
            tuple[Sequence[VolumeHome], FencingDeadline]
        ] = []  # what the guard's file has
        self._watchdog_wake_time = 0.0  # when the guard looks again by itself, or sooner
        self.placements: Mapping[str, VolumeHome] = {}  # all that this node knows of, by the volume's name
        self.leased_volumes: Mapping[str, VolumeHome] = {}  # those whose place another node could take
        self.lease_clock = LeaseClock(
            max((since for since, _ in terms.read_deadlines(self._directory) if since <= clock()), default=0.0)
        )

    def set_desired(self, homes: Iterable[VolumeHome]) -> None:
        """These are the volumes' homes that the node knows of."""
        self.placements = {home.spec.name: home for home in homes}
        before, self.leased_volumes = self.leased_volumes, select_leased_volumes(self.placements, self._node_id())
        if self.leased_volumes or before:
            self._deadlines_changed.set()
            self._lease_updated.set()  # who waits to begin may have lost its volume

    def heartbeat_timestamp(self) -> float:
        """What the next sign of life tells the managers: the time, where it matters that they know it; else 0.

        Once time counts, it is renewed for good: else a task whose volume gets its first copy a day later would be late by a day.
        """
        return self._clock() if self.leased_volumes or self.lease_clock.last_acked_heartbeat else 0.0

    def record_leader_ack(self, at: float) -> None:
        """The leader surely knows of the sign of life that told this time."""
        if at > self.lease_clock.last_acked_heartbeat:
            self.lease_clock.last_acked_heartbeat = at
            self._publish_renewal()

    def record_promises(self, home: VolumeHome, asked: float) -> None:
        """All who could take this node's place wait, from when they were asked."""
        self.lease_clock.record_promises(home, asked)
        self._publish_renewal()

    async def wait_for_first_ack(self) -> None:
        """Return once the leader is known to know of this node. Before that nobody may get a copy, since no time counts yet after which
        tasks end here."""
        while not self.lease_clock.last_acked_heartbeat:
            self._lease_updated.clear()
            await self._lease_updated.wait()

    def time_remaining(self, container: Container) -> float | None:
        """Seconds until it has to begin its end, negative where it is late; None where nothing of it could start elsewhere."""
        homes = self._leased_placements(container)
        return (
            self.lease_clock.lease_start(homes) + self._build_deadline(container, homes).stop - self._clock()
            if homes
            else None
        )

    async def admit_task(self, container: Container) -> None:
        """Return once the task may start. Raises Unavailable where its volumes may be in use elsewhere by now, or nobody could end it."""
        (container.bundle / terms.FENCED_MARKER).unlink(missing_ok=True)
        if not (homes := self._leased_placements(container)):
            return
        name, until = homes[0].spec.name, self._clock() + LEASE_WAIT_TIMEOUT
        while (left := self.time_remaining(container)) is None or left <= 0:
            if left is None:
                raise Unavailable(
                    f"volume {name} was moved, changed or removed while the task waited to start", ("volume", name)
                )
            self._lease_updated.clear()
            if not await wait_event(max(until - self._clock(), 0), self._lease_updated):
                raise Unavailable(
                    f"the managers do not answer, and may have started a copy of volume {name} on another node: "
                    "the task can start here once they are heard again",
                    ("volume", name),
                )
        self._write_deadlines()
        self._deadlines_changed.set()

    async def kill_if_expired(self, container: Container) -> None:
        """Once it has started: this process may have stood still since `begin`, for longer than the task's time lasted."""
        if self._is_expired(container):
            terms.mark_fenced(BundleLayout(container.id, container.bundle).pid_file)
            with suppress(Conflict, NotFound):
                await self._engine.containers.kill(container.id)

    def _is_expired(self, container: Container) -> bool:
        """Before the leader first knows of this node, no time counts, and nobody has a copy (`certain`)."""
        homes = self._leased_placements(container)
        return bool(homes) and self.lease_clock.lease_start(homes) > 0 and (self.time_remaining(container) or 0) <= 0

    def fencing_reason(self, container: Container) -> str:
        """Why a task was ended, where that was because its time was over; else ""."""
        if container.is_alive or not (container.bundle / terms.FENCED_MARKER).exists():
            return ""
        return "ended because this node did not hear the managers, which may start a copy of its volumes elsewhere"

    async def run(self) -> None:
        """Keep a guard where there is something to end, for ever."""
        while True:
            if not (self.leased_volumes or self._written_deadlines):
                await self._deadlines_changed.wait()
            self._deadlines_changed.clear()
            try:
                await self._sync_watchdog()
            except (OSError, Unavailable, subprocess.SubprocessError) as error:
                log.error("tasks whose volumes have copies would not end in time without this daemon", error=str(error))
            await wait_event(WATCHDOG_POLL_INTERVAL, self._deadlines_changed)

    async def _sync_watchdog(self) -> None:
        self._write_deadlines()
        now, pending = (
            self._clock(),
            [(self.lease_clock.lease_start(homes), term) for homes, term in self._written_deadlines],
        )
        soonest = min((since + term.stop for since, term in pending if since), default=float("inf"))
        is_news = soonest < self._watchdog_wake_time or self._watchdog_wake_time < now
        self._watchdog_wake_time = soonest
        there = self._directory.exists() and _probe_watchdog(self._directory / WAKE_FIFO, is_news)
        if not there and any(since and now < since + term.end for since, term in pending):
            await asyncio.to_thread(start_detached, "worker.lease.guard", str(self._directory), self._directory / "log")

    # -- the guard's file

    def _write_deadlines(self) -> None:
        """Raises Unavailable where that is not possible."""
        tasks = [each for each in self._engine.containers.list() if not each.is_finished] if self.leased_volumes else []
        wanted = [
            (homes, self._build_deadline(each, homes)) for each in tasks if (homes := self._leased_placements(each))
        ]
        if wanted == self._written_deadlines:
            return
        since = [self.lease_clock.lease_start(homes) for homes, _ in wanted]
        try:
            self._directory.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_file(
                self._directory / terms.DEADLINE_FILE,
                terms.encode_deadlines(since, [term for _, term in wanted]),
                durable=False,
            )
        except OSError as error:
            raise Unavailable(f"{self._directory} cannot be written: {error.strerror}") from None
        self._written_deadlines = wanted

    def _publish_renewal(self) -> None:
        self._lease_updated.set()
        if self._written_deadlines:
            with suppress(OSError):  # then they end too soon, not too late
                terms.write_lease_starts(
                    self._directory, [self.lease_clock.lease_start(homes) for homes, _ in self._written_deadlines]
                )

    def _leased_placements(self, container: Container) -> list[VolumeHome]:
        """Of the volumes by which it has to end in time. Users' own containers are their business."""
        if not self.leased_volumes or TASK_LABEL not in container.labels or container.removing:
            return []
        written = {point.name for point in container.record.mounts if point.type == "volume" and point.rw}
        return [home for name, home in self.leased_volumes.items() if name in written]

    def _build_deadline(self, container: Container, homes: Sequence[VolumeHome]) -> FencingDeadline:
        end = lease_duration(homes)
        group = Cgroup(f"{self._engine.settings.cgroup_root}/{container.id}")
        number = stop_signal(container)
        return FencingDeadline(
            stop=stop_signal_delay(end, stop_grace_period(container) if number != signal.SIGKILL else 0),
            end=end,
            signal=number,
            pid_file=str(BundleLayout(container.id, container.bundle).pid_file),
            group=str(group.controller_dir("pids")),
            freezer=str(group.thaw_command[0]),
        )


def _probe_watchdog(fifo: Path, is_news: bool) -> bool:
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
