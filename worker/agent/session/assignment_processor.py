"""Processes assignments from the manager's stream: persists them, then passes them to the consumers, the lease and the tasks.

Messages that arrive during processing are handled together as the next batch.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

import structlog

from common.protocol import wire
from worker.agent.base import AssignmentConsumer
from worker.agent.session.assignments import AssignmentSet
from worker.agent.tasks.agent import TaskAgent
from worker.agent.volumes.task_volumes import TaskVolumes
from worker.storage.fencing.lease import VolumeLease

log = structlog.get_logger()
MAX_PENDING_ACKS = 100  # heartbeat acks that may wait for earlier placements to be persisted


def notify_consumers(
    consumers: Sequence[AssignmentConsumer], assignments: wire.Assignments, *, confirmed: bool
) -> None:
    """Pass the assignments to each consumer, even if another one fails."""
    for consumer in consumers:
        try:
            consumer.set_desired(assignments, confirmed=confirmed)
        except Exception:
            log.exception("failed to apply assignments", component=type(consumer).__name__)


class AssignmentProcessor:
    """Distributes assignments to the node's components. `wait_programmed` returns once service endpoints are programmed."""

    def __init__(
        self,
        assignment_set: AssignmentSet,
        agent: TaskAgent,
        consumers: Sequence[AssignmentConsumer],
        wait_programmed: Callable[[], Awaitable[None]],
        volumes: TaskVolumes,
        lease: VolumeLease,
    ) -> None:
        self._assignment_set = assignment_set
        self._agent = agent
        self._consumers = consumers
        self._wait_programmed = wait_programmed
        self._volumes = volumes
        self._lease = lease
        self._pending_acks: deque[tuple[int, float]] = deque(maxlen=MAX_PENDING_ACKS)  # placements version, heartbeat
        self._applied_placements_version = 0
        self._has_updates = asyncio.Event()
        self._has_updates.set()  # process what the previous daemon persisted
        self._lock = asyncio.Lock()
        self._processed_position = (0, 0)  # (session, sequence) last processed
        self._progress = asyncio.Event()
        self._should_resend_statuses = False

    def receive(self, message: wire.Complete | wire.Incremental) -> bool:
        """Accept a message, and return whether it was the session's first. Raises AssignmentSequenceGap."""
        first = self._assignment_set.apply(message)
        self._should_resend_statuses |= first
        self._has_updates.set()
        return first

    async def run(self) -> None:
        while True:
            await self._has_updates.wait()
            self._has_updates.clear()
            await self._process()

    def record_leader_ack(self, at: float) -> None:
        """Queue the leader's acknowledgment of the heartbeat with timestamp `at`.

        It renews the lease only after all earlier placements have been applied, because they may move a volume to another primary.
        It does not wait for other assignments, which a stalled disk would delay.
        """
        self._pending_acks.append((self._assignment_set.placements_version, at))
        while self._pending_acks and self._pending_acks[0][0] <= self._applied_placements_version:
            _, at = self._pending_acks.popleft()
            self._lease.record_leader_ack(at)

    async def wait_applied(self) -> None:
        """Wait until all received assignments have been applied or attempted."""
        while self._has_updates.is_set():
            async with self._lock:
                await asyncio.sleep(0)
        async with self._lock:
            pass
        await self._wait_programmed()

    async def watch_applied_sequence(self) -> AsyncIterator[int]:
        """Yield the processed sequence number each time a change to this session's service endpoints has been programmed."""
        reported = 0
        while True:
            await self._progress.wait()
            self._progress.clear()
            session, sequence = self._processed_position
            await self._wait_programmed()
            if session == self._assignment_set.session and self._assignment_set.endpoints_sequence > reported:
                reported = sequence
                yield sequence

    async def _process(self) -> None:
        async with self._lock:
            current, confirmed, position = (
                self._assignment_set.current,
                self._assignment_set.confirmed,
                (self._assignment_set.session, self._assignment_set.sequence),
            )
            placements_version = self._assignment_set.placements_version
            report_all, self._should_resend_statuses = self._should_resend_statuses, False
            is_stored = True
            if confirmed:
                is_stored = await self._persist()
            notify_consumers(self._consumers, current, confirmed=confirmed)
            # The lease is not a consumer, because it must never be renewed for placements that it failed to apply.
            self._lease.set_tasks(current.tasks.values())
            self._lease.set_desired(current.homes.values(), confirmed=confirmed, is_stored=is_stored)
            self._applied_placements_version = placements_version
            self._processed_position = position
            self._progress.set()
            self._agent.assign(self._volumes.set_desired(current), confirmed=confirmed)
            if report_all:
                self._agent.resend_statuses()

    async def _persist(self) -> bool:
        """Persist the assignments, and return whether that succeeded.

        Errors are only logged, so a full disk does not stop services; the next change retries.
        """
        try:
            await asyncio.to_thread(self._assignment_set.make_save_callback())
        except OSError as error:
            log.error("failed to persist assignments", error=str(error))
            return False
        return True
