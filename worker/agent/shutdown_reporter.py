"""Reports the shutdown of this node's host to the managers, and waits a limited time for them to move its work."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime

import structlog
from msgspec.structs import replace

from common.aio.timeouts import wait_event
from common.errors import ShoalError
from common.model import NodeDescription
from common.protocol import wire
from worker.agent.connection import CurrentConnection

EVACUATION_TIMEOUT = 90.0  # seconds
RESPONSE_TIMEOUT = 10.0  # seconds; covers an election. Managers without a quorum never respond
_RESEND_INTERVAL = 1.0  # seconds
_POLL_INTERVAL = 0.25  # seconds

log = structlog.get_logger()


class ShutdownReporter:
    def __init__(self, current: CurrentConnection, describe_node: Callable[[], NodeDescription]) -> None:
        self._current = current
        self._describe_node = describe_node
        self._final_syncs: dict[str, datetime] = {}
        self._request_id = 0
        self._pending: list[str] = []
        self._responded = asyncio.Event()

    def receive(self, progress: wire.ShutdownProgress) -> None:
        if progress.id == self._request_id:
            self._pending = progress.pending
            self._responded.set()

    async def wait_for_evacuation(self, can_stop: Callable[[], bool]) -> None:
        """Let the managers move work until none is pending and `can_stop` returns True. Return early if they do not respond."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + EVACUATION_TIMEOUT
        logged: list[str] = []
        while clock() < deadline:
            if not await self._send(wire.ShutdownReport(can_wait=True)):
                return
            if not self._pending and can_stop():
                break
            if self._pending and self._pending != logged:
                logged = self._pending
                log.info("host is shutting down, waiting for tasks and volumes to move", pending=logged)
            await asyncio.sleep(_POLL_INTERVAL)
        else:
            log.warning("timed out waiting for tasks and volumes to move, stopping them here", pending=self._pending)
        await self._send(wire.ShutdownReport())

    async def repeat_unconfirmed_report(self) -> None:
        """Run next to the later steps, so that a manager that returns meanwhile knows that this node shut down cleanly."""
        while not await wait_event(_RESEND_INTERVAL, self._responded):
            if connection := self._current.connection:
                with suppress(ShoalError, OSError):
                    await connection.send(wire.ShutdownReport(id=self._request_id, final_syncs=self._final_syncs))

    async def report_final_syncs(self, final_syncs: dict[str, datetime]) -> None:
        self._final_syncs = final_syncs
        await self._send(wire.ShutdownReport(final_syncs=final_syncs))

    async def report_saved_data(self) -> None:
        """Send the node's last description, so that the data which containers saved as they stopped pins their tasks."""
        connection = self._current.connection
        if connection is None or not self._responded.is_set():
            return
        with suppress(ShoalError, OSError):
            async with asyncio.timeout(RESPONSE_TIMEOUT):
                await connection.send(wire.DescriptionUpdate(description=self._describe_node()))
                await self.report_final_syncs(self._final_syncs)  # the response confirms both messages

    async def _send(self, report: wire.ShutdownReport) -> bool:
        """Send the report, on a new session if necessary. Return whether a manager has responded."""
        self._request_id += 1
        self._responded.clear()
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT):
                while not self._responded.is_set():
                    if connection := self._current.connection:
                        with suppress(ConnectionError):
                            await connection.send(replace(report, id=self._request_id))
                    await wait_event(_RESEND_INTERVAL, self._responded)
        except TimeoutError:
            log.warning("no manager confirmed the shutdown, continuing without them")
        return self._responded.is_set()
