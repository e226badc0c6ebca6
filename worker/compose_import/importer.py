"""Does this node's work for the state in an import's record. The managers send the record until the node reports that it is done."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from common.aio.supervise import describe_failure
from common.errors import ShoalError
from common.model.compose_import import (
    PLANNED,
    PREPARING,
    REVERTING,
    SHOAL_ENGINE,
    STARTING,
    VERIFYING,
    ComposeImport,
)
from common.protocol.compose_import_api import ImportReport
from worker.compose_import.containers import ComposeContainers
from worker.compose_import.fence import ComposeFence
from worker.compose_import.host import ImportHost
from worker.compose_import.project_files import encode_read_only_files
from worker.compose_import.transfer import ProjectTransfer
from worker.host.locks import KeyedLocks


class _RunningTransfer(NamedTuple):
    transfer: ProjectTransfer
    task: asyncio.Task[None]


class ComposeImporter:
    """Owns the transfers' tasks, which `close` cancels."""

    def __init__(self, host: ImportHost) -> None:
        self._host = host
        self._locks = KeyedLocks()  # by stack
        self._transfers: dict[str, _RunningTransfer] = {}
        # These hold import IDs, so that a repeated or delayed request does not repeat a step.
        self._ended: set[str] = set()
        self._fully_stopped: set[str] = set()
        self._restored: set[str] = set()

    async def close(self) -> None:
        for id in [*self._transfers]:
            await self._end_transfer(id)

    async def advance(self, record: ComposeImport) -> ImportReport:
        try:
            if record.state == PLANNED:
                return await self._plan(record)
            async with self._locks[record.stack]:
                if record.state == REVERTING:
                    return await self._revert(record)
                if record.state == STARTING:
                    return await self._complete(record)
                return await self._advance_transfer(record)
        except (ShoalError, OSError) as error:
            return ImportReport(error=describe_failure(error), image_copies=self._host.find_image_copies(record))

    async def _plan(self, record: ComposeImport) -> ImportReport:
        await self._host.check_image_names(record)
        sizes = await self._host.measure_volumes(record)
        files = await asyncio.to_thread(encode_read_only_files, record)
        return ImportReport(is_done=True, sizes=sizes, read_only_files=files)

    async def _advance_transfer(self, record: ComposeImport) -> ImportReport:
        if record.state == PREPARING and record.id not in self._transfers and record.id not in self._ended:
            transfer = ProjectTransfer(self._host, record)
            self._transfers[record.id] = _RunningTransfer(transfer, asyncio.create_task(transfer.run()))
        if record.id not in self._transfers:
            return ImportReport(error=f"the daemon on node {record.node_name} has restarted: run the import again")

        transfer = self._transfers[record.id].transfer
        return await (transfer.verify() if record.state == VERIFYING else transfer.advance(record.state))

    async def _complete(self, record: ComposeImport) -> ImportReport:
        await self._end_transfer(record.id)
        if record.engine == SHOAL_ENGINE:
            await ComposeContainers(self._host.connect_engine(record), record).remove()
        await self._fence_of(record).activate_placeholders()
        return ImportReport(is_done=True, image_copies=self._host.find_image_copies(record))

    async def _revert(self, record: ComposeImport) -> ImportReport:
        transfer = await self._end_transfer(record.id)
        if transfer and not transfer.has_begun_stop:
            self._restored.add(record.id)
        if self._host.has_task_containers(record):
            return ImportReport(message="waiting for the stack's tasks to stop")

        try:
            if record.has_switched and record.id not in self._restored:
                await self._restore_containers(record)
            if record.has_switched:
                await self._fence_of(record).remove_pending_placeholders()
        finally:  # also after a failure, because the copies may have filled Docker's disk
            await self._host.discard_volumes(record)
        return ImportReport(is_done=True)

    async def _restore_containers(self, record: ComposeImport) -> None:
        containers = ComposeContainers(self._host.connect_engine(record), record)
        if record.id not in self._fully_stopped:
            await containers.finish_interrupted_stop()
            self._fully_stopped.add(record.id)
        await self._fence_of(record).restore_networks()
        with self._host.leave_ports_free(record):
            await containers.restore()
        self._restored.add(record.id)

    def _fence_of(self, record: ComposeImport) -> ComposeFence:
        return ComposeFence(self._host.connect_engine(record), record)

    async def _end_transfer(self, id: str) -> ProjectTransfer | None:
        self._ended.add(id)
        running = self._transfers.get(id)
        if running is None:
            return None
        running.task.cancel()
        await asyncio.wait([running.task])
        self._transfers.pop(id, None)
        return running.transfer
