"""The way of assignments on this node: from the manager's stream to disk, then to the tasks and the service networks.

Messages that arrive while others are being taken up are taken up together. What the set holds is assignments.py's.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping

import structlog

from common import wire
from common.model import Target, Volume, VolumeHome
from worker.lease.lease import VolumeLease
from worker.session.agent import Agent
from worker.session.assignments import AssignmentSet
from worker.session.homes import TaskVolumes
from worker.session.services import ServiceNetworks

log = structlog.get_logger()
MAX_PENDING_ACKS = 100  # of life that may wait for the disk
RegistryHoldsCallback = Callable[[Mapping[str, wire.BlobAssignment]], None]
VolumeRemovalsCallback = Callable[[Mapping[str, Volume]], None]
BackupPlansCallback = Callable[[Mapping[str, VolumeHome], Mapping[str, Target]], None]


class AssignmentProcessor:
    """`hold` is told what of the registry the node is to keep, `leave` which volumes it is not, `plan` which it saves, and where."""

    def __init__(
        self,
        assigned: AssignmentSet,
        agent: Agent,
        services: ServiceNetworks,
        hold: RegistryHoldsCallback,
        leave: VolumeRemovalsCallback,
        plan: BackupPlansCallback,
        volumes: TaskVolumes | None = None,
        lease: VolumeLease | None = None,
    ) -> None:
        self._assignment_set = assigned
        self._agent = agent
        self._services = services
        self._set_registry_holds = hold
        self._set_volume_removals = leave
        self._set_backup_plans = plan
        self._volumes = volumes
        self._lease = lease
        self._pending_acks: deque[tuple[int, int, float]] = deque(
            maxlen=MAX_PENDING_ACKS
        )  # (session, message, time of the sign of life)
        self._has_updates = asyncio.Event()
        self._has_updates.set()  # what the last run left on disk
        self._lock = asyncio.Lock()
        self._processed_position = (0, 0)  # the last session and message of it that were taken up
        self._progress = asyncio.Event()
        self._should_resend_statuses = False

    def receive(self, message: wire.Complete | wire.Incremental) -> bool:
        """True for the first message of a session. Raises Gap."""
        first = self._assignment_set.apply(message)
        self._should_resend_statuses |= first
        self._has_updates.set()
        return first

    async def run(self) -> None:
        """Take up what arrives, for ever."""
        while True:
            await self._has_updates.wait()
            self._has_updates.clear()
            await self._process()

    def record_leader_ack(self, at: float) -> None:
        """The leader surely knows of the sign of life that told this time. It counts once all is taken up that was told before: a volume
        may have another home now."""
        self._pending_acks.append((self._assignment_set.session, self._assignment_set.sequence, at))
        while self._pending_acks and self._pending_acks[0][:2] <= self._processed_position:
            *_, at = self._pending_acks.popleft()
            if self._lease is not None:
                self._lease.record_leader_ack(at)

    async def wait_applied(self) -> None:
        """Return once all that had arrived is done, or was tried."""
        while self._has_updates.is_set():
            async with self._lock:
                await asyncio.sleep(0)
        async with self._lock:
            pass
        await self._services.wait_programmed()

    async def remove_all_tasks(self) -> None:
        """End and remove all tasks; return once their containers and networks are gone."""
        self._assignment_set.clear()
        await self._process()
        await self._agent.wait_until_empty()
        self._services.update(self._assignment_set.current)
        await self._services.wait_programmed()

    async def endpoints_applied(self) -> AsyncIterator[int]:
        """In a session: the number of each message up to which services' endpoints are programmed, where there were any."""
        told = 0
        while True:
            await self._progress.wait()
            self._progress.clear()
            session, sequence = self._processed_position
            await self._services.wait_programmed()
            if session == self._assignment_set.session and self._assignment_set.endpoints_sequence > told:
                told = sequence
                yield sequence

    async def _process(self) -> None:
        async with self._lock:
            current, confirmed, taken = (
                self._assignment_set.current,
                self._assignment_set.confirmed,
                (self._assignment_set.session, self._assignment_set.sequence),
            )
            report_all, self._should_resend_statuses = self._should_resend_statuses, False
            if confirmed:
                self._set_registry_holds(current.holds)
                self._set_volume_removals(current.volumes)
                self._set_backup_plans(current.homes, current.targets)
                await self._persist()
            self._services.update(current, confirmed=confirmed)
            if self._lease is not None:
                self._lease.set_desired(current.homes.values())
            self._processed_position = taken
            self._progress.set()
            if self._volumes is not None:
                current = self._volumes.set_desired(current)
            self._agent.assign(current, confirmed=confirmed)
            if report_all:
                self._agent.resend_statuses()

    async def _persist(self) -> None:
        """A full disk stops no service: the tasks are worked on, and kept with the next change."""
        try:
            await asyncio.to_thread(self._assignment_set.prepare_save())
        except OSError as error:
            log.error("assignments could not be written to disk", error=str(error))
