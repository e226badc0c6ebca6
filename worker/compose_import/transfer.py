"""Runs one import on this node up to its commit. It begins each state's work only after the managers have stored that state."""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from contextlib import suppress

from common.aio.change_signal import ChangeSignal
from common.aio.supervise import describe_failure
from common.model.compose_import import COPYING, PREPARING, SWITCHING, ComposeImport
from common.protocol.compose_import_api import ImportReport
from common.text.sizes import format_size
from worker.compose_import.containers import ComposeContainers
from worker.compose_import.copying import PathCopy
from worker.compose_import.fence import ComposeFence
from worker.compose_import.host import ImportHost

REPORT_INTERVAL = 1.0  # seconds
SHORT_PASS_DURATION = 1.0  # seconds
CONVERGENCE_RATIO = 0.8  # another pass is worthwhile if the last one took less than this share of its predecessor


class ProjectTransfer:
    """Has no durable state: if the daemon restarts, the import is reverted."""

    def __init__(self, host: ImportHost, record: ComposeImport) -> None:
        self.has_begun_stop = False
        self._host = host
        self._record = record
        self._containers = ComposeContainers(host.connect_engine(record), record)
        self._fence = ComposeFence(host.connect_engine(record), record)
        self._requested: set[str] = set()
        self._finished: set[str] = set()
        self._changed = ChangeSignal()
        self._error = ""
        self._notes: list[str] = []
        self._total_bytes = 0
        self._copied_bytes = 0
        self._served_ports: dict[str, set[int]] = defaultdict(set)  # by the compose key of each running service

    async def advance(self, state: str) -> ImportReport:
        """Allow the work of `state`, and wait briefly for its result."""
        self._requested.add(state)
        self._changed.notify()
        with suppress(TimeoutError):
            async with asyncio.timeout(REPORT_INTERVAL):
                await self._changed.wait_until(lambda: state in self._finished or bool(self._error))
        message = self._describe_progress() if state == COPYING else ""
        return ImportReport(is_done=state in self._finished, message=message, error=self._error, notes=self._notes)

    async def verify(self) -> ImportReport:
        """Report whether the stack accepts connections on the same ports as Compose's containers did. Raises ShoalError."""
        await self._containers.check_still_stopped()
        self._host.check_volumes_intact(self._record)
        for key, ports in self._served_ports.items():
            closed = set(ports)
            for pid in self._host.list_task_pids(self._record.services[key]):
                closed -= await self._host.list_open_ports(pid)
            if closed:
                return ImportReport(message=f"service {key} does not listen on port {min(closed)}")
        return ImportReport(is_done=True)

    async def run(self) -> None:
        try:
            await self._transfer()
        except Exception as error:  # noqa: BLE001 (the top of a task; the managers revert the import)
            self._error = describe_failure(error)
        self._changed.notify()

    async def _transfer(self) -> None:
        await self._host.prepare_images(self._record)
        self._total_bytes = sum((await self._host.measure_volumes(self._record)).values())
        await self._finish_and_wait(PREPARING, COPYING)

        async with self._host.stage_volumes(self._record, self._notes) as copies:
            await self._copy_until_converged(copies)
            await self._finish_and_wait(COPYING, SWITCHING)

            await self._fence.create_placeholders()
            await self._containers.check_unchanged()
            await self._record_served_ports()
            self.has_begun_stop = True
            await self._containers.stop()
            await self._fence.block_networks()
            await self._run_pass(copies, is_final=True)
            await self._containers.check_still_stopped()
        self._finished.add(SWITCHING)

    async def _finish_and_wait(self, finished: str, following: str) -> None:
        self._finished.add(finished)
        self._changed.notify()
        await self._changed.wait_until(lambda: following in self._requested)

    async def _copy_until_converged(self, copies: list[PathCopy]) -> None:
        clock = asyncio.get_running_loop().time
        previous = math.inf
        while True:
            started_at = clock()
            await self._run_pass(copies, is_final=False)
            duration = clock() - started_at
            if duration < SHORT_PASS_DURATION or duration > previous * CONVERGENCE_RATIO:
                return
            previous = duration

    async def _run_pass(self, copies: list[PathCopy], *, is_final: bool) -> None:
        for copy in copies:
            await copy.run_pass(self._count_bytes, is_final=is_final)

    async def _record_served_ports(self) -> None:
        documents = await self._containers.inspect()
        for container in self._record.containers:
            if container.is_running and container.id in documents:
                document = documents[container.id]
                declared = document["Config"].get("ExposedPorts") or ()  # other ports may be random
                ports = await self._host.list_open_ports(document["State"]["Pid"])
                self._served_ports[container.service].update(port for port in ports if f"{port}/tcp" in declared)

    def _count_bytes(self, count: int) -> None:
        self._copied_bytes += count

    def _describe_progress(self) -> str:
        """Describe the progress in steps of 10%, because the managers store each new message."""
        tenths = min(10 * self._copied_bytes // max(self._total_bytes, 1), 9)
        return f"{10 * tenths}% of {format_size(self._total_bytes, 3)}"
