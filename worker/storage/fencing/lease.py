"""Implements the daemon's side of fencing.

This module writes each task's deadlines to a file, keeps the watchdog (worker/storage/fencing/guard.py) running to enforce them, and
prevents tasks from starting or resuming on an expired lease.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

import structlog

from common.aio.timeouts import wait_event
from common.errors import Conflict, NotFound, Unavailable
from common.fs.durable import write_file_atomically
from common.model import Task, VolumePlacement
from common.settings import DaemonSettings
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle import freezer
from worker.engine.lifecycle.stopping import stop_grace_period, stop_signal
from worker.host.detached import start_detached_process
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import OciBundleLayout
from worker.storage.fencing import deadline_file
from worker.storage.fencing.deadline_file import FencingDeadline
from worker.storage.fencing.deadlines import (
    VolumeLeaseClock,
    fencing_stop_signal_delay,
    seconds_until_stop,
    select_acceptable_timeout_changes,
    select_leased_volumes,
    volume_lease_duration,
)
from worker.storage.fencing.guard import WAKE_FIFO
from worker.storage.fencing.held_promises import HeldPromises
from worker.storage.fencing.offer_file import OfferFile
from worker.storage.fencing.suspension import SuspensionVerdict, VolumeEpochs, judge_suspension, record_epochs
from worker.storage.fencing.task_leases import TASK_LEASE_DURATION, TaskLeases

LEASE_WAIT_TIMEOUT = 10.0  # seconds that a task waits, before it starts or stops, for a valid lease
WATCHDOG_POLL_INTERVAL = 1.0  # seconds

log = structlog.get_logger()


def seconds_since_boot() -> float:
    """Return the seconds since boot, including time spent suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def boot_id() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


class _SuspendedWriter(NamedTuple):
    container: Container
    epochs: VolumeEpochs
    since: float  # when this daemon suspended or adopted it


class VolumeLease:
    """Holds this node's lease on the replicated volumes for which it is the primary, and on shared storage."""

    def __init__(
        self,
        settings: DaemonSettings,
        containers: ContainerManager,
        node_id: Callable[[], str],
        clock: Callable[[], float] = seconds_since_boot,
        *,
        record_kill: freezer.RecordKill,
    ) -> None:
        self._record_kill = record_kill
        self._cgroup_root = settings.cgroup_root
        self._containers = containers
        self.node_id = node_id
        self._clock = clock
        self._directory = settings.state / "lease"
        self._lease_updated, self._deadlines_changed = asyncio.Event(), asyncio.Event()
        # contents of the deadline file
        self._written_deadlines: Sequence[tuple[Sequence[VolumePlacement], FencingDeadline]] = []
        self._file_lock = threading.RLock()  # for the deadline file and its contents; see `record_ack_from_thread`
        self._watchdog_wake_time = 0.0  # latest time at which the watchdog wakes on its own
        self.placements: Mapping[str, VolumePlacement] = {}  # all assigned placements, by volume name
        self.leased_volumes: Mapping[str, VolumePlacement] = {}  # placements that could fail over from this node
        self.has_leased_volumes = asyncio.Event()
        self.accepted_timeout_changes: Mapping[str, datetime] = {}  # those that the watchdog enforces, by volume name
        self.confirmed_leases: list[str] = []  # the IDs of the task leases that the watchdog enforces
        self._task_leases = TaskLeases()
        self._has_replicas = False  # whether this node is the primary of any replicated volume
        self._awaits_move = False  # whether a volume is moving here; its task must not wait for the first ack
        self._confirmed = False  # whether a manager has sent the placements
        self._is_stored = True  # whether the next daemon will find the placements on disk
        self._suspended: dict[str, _SuspendedWriter] = {}  # by container ID
        # The previous daemon's lease starts, by cgroup. They differ if the replica nodes renewed only some of the volumes.
        self._inherited_starts = {
            deadline.cgroup: since
            for since, deadline in deadline_file.read_fencing_deadlines(self._directory)
            if 0 < since <= clock()
        }
        self._has_inherited_file = bool(self._inherited_starts)
        self.lease_clock = VolumeLeaseClock(min(self._inherited_starts.values(), default=0.0))
        self.held_promises = HeldPromises(clock, OfferFile(self._directory, boot_id()))

    def recover(self, stored_placements: Iterable[VolumePlacement], stored_tasks: Iterable[Task] = ()) -> None:
        """Apply the assignments that the previous daemon stored, and adopt the writers that it suspended."""
        self._task_leases.assign(stored_tasks, 0.0)
        self.set_desired(stored_placements, confirmed=False)
        for container in self._containers.list():
            if not container.suspended:
                continue
            epochs = freezer.read_suspension(container).epochs
            self._suspended[container.id] = _SuspendedWriter(container, epochs, self._clock())
            if not epochs and self._leased_placements(container) and self._clock() < self._expiry_time(container):
                self.suspend_writer(container)  # version 0.5.0 recorded no epochs, and no failover is due yet

    def set_tasks(self, tasks: Iterable[Task]) -> None:
        """Apply the tasks' leases. Call `set_desired` next."""
        had_leases = bool(self._task_leases)
        self._task_leases.assign(tasks, self._clock())
        if had_leases or self._task_leases:
            self._deadlines_changed.set()

    def set_desired(
        self, placements: Iterable[VolumePlacement], *, confirmed: bool = True, is_stored: bool = True
    ) -> None:
        self._confirmed = confirmed
        self._is_stored = is_stored
        self.placements = {placement.spec.name: placement for placement in placements}
        before, self.leased_volumes = self.leased_volumes, select_leased_volumes(self.placements, self.node_id())
        self._has_replicas = any(p.replicas and p.primary == self.node_id() for p in self.placements.values())
        self._awaits_move = any(p.move_target == self.node_id() for p in self.placements.values())
        if self.leased_volumes:
            self.has_leased_volumes.set()
        else:
            self.has_leased_volumes.clear()
        if self.leased_volumes or before or any(placement.timeout_change for placement in self.placements.values()):
            self._deadlines_changed.set()
            self._lease_updated.set()  # a task that is waiting to start may have lost its volume
        self._review_suspensions()

    def heartbeat_timestamp(self) -> float:
        """Return the timestamp to send with the next heartbeat, or 0 if no acknowledgment is needed.

        Once started, the lease is renewed even while no volume needs it, so that it is still valid if a volume gains a replica later.
        """
        needs_ack = self._has_replicas or self._awaits_move or self._suspended or self.lease_clock.last_acked_heartbeat
        return self._clock() if needs_ack or self._task_leases else 0.0

    def record_leader_ack(self, sent_at: float) -> None:
        """Renew the lease: the leader has acknowledged the heartbeat with timestamp `sent_at`."""
        if sent_at > self.lease_clock.last_acked_heartbeat:
            self.lease_clock.last_acked_heartbeat = sent_at
            self._publish_renewal()

    def record_ack_from_thread(self, sent_at: float, placements: Iterable[VolumePlacement]) -> None:
        """Renew the lease while the event loop is blocked, unless the manager's `placements` differ from the applied ones."""
        with self._file_lock:
            is_applied = self._confirmed and self.placements == {p.spec.name: p for p in placements}
            if is_applied and sent_at > self.lease_clock.last_acked_heartbeat:
                self.lease_clock.last_acked_heartbeat = sent_at
                with suppress(OSError):  # safe: tasks are then fenced early, never late
                    self._write_lease_starts()

    def renew_from_replica_promises(self, placement: VolumePlacement, sent_at: float) -> None:
        """Renew the volume's lease from `sent_at`, the send time of a request that all replica nodes granted."""
        self.lease_clock.renew_from_replica_promises(placement, sent_at)
        self._publish_renewal()

    async def wait_for_first_ack(self) -> None:
        """Wait until the leader has acknowledged a heartbeat. Until then tasks have no deadlines, so no replica may be created."""
        while not self.lease_clock.last_acked_heartbeat:
            self._lease_updated.clear()
            await self._lease_updated.wait()

    def seconds_since_renewal(self) -> float:
        """Return the age of the oldest volume lease, or 0 if there is none."""
        if not self.leased_volumes or not self.lease_clock.last_acked_heartbeat:
            return 0.0
        return self._clock() - self.lease_clock.lease_start(self.leased_volumes.values())

    def running_writers(self, names: Collection[str]) -> list[Container]:
        """Return the running tasks that write to any of these leased volumes."""
        running = (task for task in self._containers.list() if task.running)
        return [task for task in running if any(each.spec.name in names for each in self._leased_placements(task))]

    def time_remaining(self, container: Container) -> float | None:
        """Return the seconds until the container's stop signal is due (negative if overdue), or None if it needs no lease."""
        lease = self._find_lease(container)
        if lease is None:
            return None
        placements, deadline = lease
        return seconds_until_stop(self._lease_start(placements, deadline), deadline.stop_after, self._clock())

    def _expiry_time(self, container: Container) -> float:
        """Return when the watchdog kills the container, or infinity if it needs no lease."""
        lease = self._find_lease(container)
        if lease is None:
            return float("inf")
        placements, deadline = lease
        return self._lease_start(placements, deadline) + deadline.kill_after

    def _lease_start(self, placements: Sequence[VolumePlacement], deadline: FencingDeadline) -> float:
        return max(self.lease_clock.lease_start(placements), self._inherited_starts.get(deadline.cgroup, 0.0))

    async def admit_task(self, container: Container) -> None:
        """Wait for a valid lease and record the task's deadlines before it starts.

        Raises Unavailable if its volumes may have failed over, or if the deadline file cannot be written.
        """
        (container.bundle / deadline_file.FENCED_MARKER).unlink(missing_ok=True)
        if not (placements := self._leased_placements(container)):
            return
        name, until = placements[0].spec.name, self._clock() + LEASE_WAIT_TIMEOUT
        while (remaining := self.time_remaining(container)) is None or remaining <= 0:
            if remaining is None:
                raise Unavailable(
                    f"volume {name} was moved, changed or removed while the task was waiting to start", ("volume", name)
                )
            self._lease_updated.clear()
            if not await wait_event(max(until - self._clock(), 0), self._lease_updated):
                raise Unavailable(
                    f"the managers are unreachable and volume {name} may have failed over to another node: the task "
                    "can start here once this node reconnects",
                    ("volume", name),
                )
        self._write_deadlines()
        self._deadlines_changed.set()

    async def kill_if_expired(self, container: Container) -> None:
        """Kill a newly started container if its lease has expired. The daemon may have stalled since `admit_task`."""
        if self._is_expired(container):
            deadline_file.mark_fenced(OciBundleLayout(container.id, container.bundle).pid_file)
            with suppress(Conflict, NotFound):
                await self._containers.kill(container.id)

    def _is_expired(self, container: Container) -> bool:
        """Return whether the container's lease has expired. It cannot expire before the first ack (see `wait_for_first_ack`)."""
        lease = self._find_lease(container)
        if lease is None:
            return False
        placements, _ = lease
        return self.lease_clock.lease_start(placements) > 0 and (self.time_remaining(container) or 0) <= 0

    def fencing_reason(self, container: Container) -> str:
        """Return an explanation if the container was stopped by fencing, otherwise ""."""
        if container.is_alive:
            return ""
        if container.state.error == freezer.KILLED_WHILE_SUSPENDED:
            return container.state.error
        if not (container.bundle / deadline_file.FENCED_MARKER).exists():
            return ""
        return "stopped by fencing: this node lost contact with the managers, so the task or its volumes may fail over to another node"

    async def run(self, on_timeout_accepted: Callable[[], None]) -> None:
        """Keep the deadline file current and the watchdog running while any task needs fencing."""
        while True:
            if not (self.leased_volumes or self._task_leases or self._written_deadlines or self.confirmed_leases):
                await self._deadlines_changed.wait()
            self._deadlines_changed.clear()
            self._review_suspensions()
            acceptable = self._find_acceptable_timeout_changes()
            confirmable = self._list_confirmable_leases()
            try:
                await self._sync_watchdog()
            except (OSError, Unavailable, subprocess.SubprocessError) as error:
                log.error("failed to update the fencing watchdog", error=str(error))
            else:
                self.confirmed_leases = confirmable
                if acceptable != self.accepted_timeout_changes:
                    self.accepted_timeout_changes = acceptable
                    on_timeout_accepted()
            await wait_event(WATCHDOG_POLL_INTERVAL, self._deadlines_changed)

    def _find_acceptable_timeout_changes(self) -> Mapping[str, datetime]:
        if not self._is_stored:
            return {}  # the next daemon would restore the old deadlines
        return select_acceptable_timeout_changes(
            self.placements, self.node_id(), self.lease_clock, has_suspended=bool(self._suspended)
        )

    def _list_confirmable_leases(self) -> list[str]:
        """Return the leases of the running containers. Only `admit_task` could keep another one from starting late."""
        if not self._task_leases or not self._is_stored:
            return []
        running = (task for task in self._containers.list() if task.running)
        return sorted(filter(None, map(self._find_task_lease, running)))

    async def _sync_watchdog(self) -> None:
        self._write_deadlines()
        now = self._clock()
        pending = [
            (self._lease_start(placements, deadline), deadline) for placements, deadline in self._written_deadlines
        ]
        soonest = min((since + deadline.stop_after for since, deadline in pending if since), default=float("inf"))
        wake = soonest < self._watchdog_wake_time or self._watchdog_wake_time < now
        self._watchdog_wake_time = soonest
        if not self._directory.exists() or _probe_watchdog(self._directory, wake):
            return
        has_future_deadline = any(since and now < since + deadline.kill_after for since, deadline in pending)
        if has_future_deadline or any(self._is_expired(task) for task in self._containers.list() if task.running):
            await asyncio.to_thread(
                start_detached_process, "worker.storage.fencing.guard", str(self._directory), self._directory / "log"
            )

    # -- suspended writers

    def suspend_writer(self, container: Container) -> None:
        """Freeze a task until its lease is renewed. If that fails, the watchdog stops it like any other task."""
        epochs = record_epochs(self._leased_placements(container))
        try:
            freezer.suspend_container(container, freezer.Suspension(epochs, self._expiry_time(container)))
        except OSError as error:
            log.error("failed to pause a task", container=container.name, error=str(error))
            return
        self._suspended[container.id] = _SuspendedWriter(container, epochs, self._clock())

    async def wait_for_resumption(self, container: Container) -> None:
        """Give a suspended task time to resume. A manager's request to stop it arrives just before the renewal that lets it save."""
        until = self._clock() + LEASE_WAIT_TIMEOUT
        while container.suspended and self._clock() < until:
            self._lease_updated.clear()
            await wait_event(max(until - self._clock(), 0), self._lease_updated)

    def record_node_removal(self) -> None:
        """Kill the suspended tasks, because a node that was removed from its cluster receives neither placements nor renewals."""
        for writer in self._suspended.values():
            if writer.container.suspended:
                freezer.kill_suspended(writer.container, self._record_kill)
        self._review_suspensions()

    def _review_suspensions(self) -> None:
        for writer in [*self._suspended.values()]:
            if writer.container.suspended:
                self._review_suspension(writer)
            if not writer.container.suspended:
                del self._suspended[writer.container.id]
                self._lease_updated.set()

    def _review_suspension(self, writer: _SuspendedWriter) -> None:
        container = writer.container
        verdict = judge_suspension(
            writer.epochs,
            self.placements,
            self.lease_clock,
            node_id=self.node_id(),
            confirmed=self._confirmed,
            fresh_after=writer.since,
        )
        if verdict is SuspensionVerdict.KILL:
            freezer.kill_suspended(container, self._record_kill)
        elif self._is_expired(container):
            return
        elif verdict is SuspensionVerdict.RESUME:
            self._resume_writer(container)
        else:
            freezer.freeze_suspended(container)

    def _resume_writer(self, container: Container) -> None:
        """Resume a task, unless the watchdog would kill it because the renewal cannot be written."""
        try:
            self._write_deadlines()
            self._write_lease_starts()
            log.info("lease was renewed, resuming a task with a replicated volume", container=container.name)
            freezer.resume_container(container, self._expiry_time(container), self._record_kill)
        except (OSError, Unavailable) as error:
            log.error("failed to resume a task", container=container.name, error=str(error))

    # -- deadline file

    def _write_deadlines(self) -> None:
        """Rewrite the deadline file if its tasks have changed. Raises Unavailable on failure."""
        containers = self._containers.list() if self.leased_volumes or self._task_leases else []
        entries = [lease for task in containers if _can_write(task) and (lease := self._find_lease(task))]
        has_obsolete_file = self._confirmed and self._has_inherited_file
        if entries == self._written_deadlines and not has_obsolete_file:
            return
        with self._file_lock:
            self._replace_deadline_file(entries)

    def _replace_deadline_file(self, entries: Sequence[tuple[Sequence[VolumePlacement], FencingDeadline]]) -> None:
        since = [self._lease_start(placements, deadline) for placements, deadline in entries]
        try:
            self._directory.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_file_atomically(
                self._directory / deadline_file.DEADLINE_FILE,
                deadline_file.encode_fencing_deadlines(since, [deadline for _, deadline in entries]),
                durable=False,
            )
        except OSError as error:
            raise Unavailable(f"failed to write fencing deadlines to {self._directory}: {error.strerror}") from None
        self._written_deadlines = entries
        self._has_inherited_file = False

    def _publish_renewal(self) -> None:
        self._lease_updated.set()
        with suppress(OSError):  # safe: tasks are then fenced early, never late
            self._write_lease_starts()
        self._review_suspensions()

    def _write_lease_starts(self) -> None:
        with self._file_lock:
            if self._written_deadlines:
                since = [self._lease_start(placements, deadline) for placements, deadline in self._written_deadlines]
                deadline_file.write_lease_start_times(self._directory, since)

    def _leased_placements(self, container: Container) -> list[VolumePlacement]:
        """Return the placements of the leased volumes that the container writes to. Standalone containers are never fenced."""
        if not self.leased_volumes or TASK_LABEL not in container.labels or container.removing:
            return []
        written = {mount.name for mount in container.record.mounts if mount.type == "volume" and mount.rw}
        return [placement for name, placement in self.leased_volumes.items() if name in written]

    def _find_task_lease(self, container: Container) -> str:
        if container.removing:
            return ""
        task_id = container.labels.get(TASK_LABEL, "")
        return self._task_leases.find_active_lease(task_id, self.lease_clock.last_acked_heartbeat)

    def _find_lease(self, container: Container) -> tuple[Sequence[VolumePlacement], FencingDeadline] | None:
        """Return the placements whose replicas can renew the container's lease, and its deadline. Return None if it needs none."""
        placements = self._leased_placements(container)
        durations = [volume_lease_duration(placements)] if placements else []
        if self._find_task_lease(container):
            return [], self._build_deadline(container, min([TASK_LEASE_DURATION, *durations]))
        return (placements, self._build_deadline(container, min(durations))) if durations else None

    def _build_deadline(self, container: Container, end: float) -> FencingDeadline:
        group = Cgroup(f"{self._cgroup_root}/{container.id}")
        signum = stop_signal(container)
        return FencingDeadline(
            stop_after=fencing_stop_signal_delay(end, stop_grace_period(container) if signum != signal.SIGKILL else 0),
            kill_after=end,
            signal=signum,
            pid_file=str(OciBundleLayout(container.id, container.bundle).pid_file),
            cgroup=str(group.controller_dir("pids")),
            freezer=str(group.thaw_file_and_value[0]),
        )


def _can_write(container: Container) -> bool:
    """Return whether the container can start or still runs. The grace period of its last stop can be longer than the lease."""
    return not container.is_permanently_stopped or container.running


def _probe_watchdog(directory: Path, wake: bool) -> bool:
    """Return whether a current watchdog is running, and wake any watchdog if `wake` is set. Raises OSError."""
    fifo = directory / WAKE_FIFO
    if not fifo.exists():
        os.mkfifo(fifo, 0o600)
    try:
        fd = os.open(fifo, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:  # the FIFO has no reader
        return False
    try:
        if wake:
            with suppress(BlockingIOError):
                os.write(fd, b"!")
    finally:
        os.close(fd)
    return _is_locked(directory)


def _is_locked(directory: Path) -> bool:
    fd = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(fd)
    return False
