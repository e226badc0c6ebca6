"""Delivers this node's accesses to the cluster's audit log in the background, so that no request waits for a quorum.

Undelivered accesses are kept in a file, which survives a restart of the daemon. One can be delivered twice.
"""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from pathlib import Path

import msgspec
import structlog

from common.aio.supervise import run_with_restarts
from common.auth.caller import Caller, current_caller
from common.fs.durable import write_file_atomically
from common.protocol import access_audit
from common.protocol.access_audit import MAX_ACCESSES_PER_REPORT, Access, AccessReport, UserAccess
from worker.membership.manager_api import LocalManagerClient

MAX_PENDING = 1000
MAX_REMEMBERED = 10_000  # accesses whose repetitions are omitted
REPEAT_INTERVAL = 3600.0  # seconds

log = structlog.get_logger()


class AccessReporter:
    def __init__(self, manager: LocalManagerClient, file: Path) -> None:
        self._manager = manager
        self._file = file
        self._pending: list[UserAccess] = []
        self._needs_delivery = asyncio.Event()
        self._needs_saving = asyncio.Event()
        self._recorded_at: OrderedDict[tuple[Caller, Access], float] = OrderedDict()  # event loop time

    def record(self, access: Access, request: str) -> None:
        """Queue an access by the current caller."""
        user = current_caller()
        if len(self._pending) >= MAX_PENDING:
            log.warning("audit record dropped, because no manager accepts records", user=user.name, request=request)
            return

        now = time.time()
        self._pending.append(
            UserAccess(access=access, at=now, user=user.name, role=user.role, address=user.address, request=request)
        )
        self._needs_delivery.set()
        self._needs_saving.set()

    def record_unless_repeated(self, access: Access, request: str) -> None:
        """Queue an access that clients repeat on their own, unless this caller's is already in the log for the last hour."""
        key = (current_caller(), access)
        now = asyncio.get_running_loop().time()
        if key in self._recorded_at and now - self._recorded_at[key] < REPEAT_INTERVAL:
            return

        self._recorded_at[key] = now
        self._recorded_at.move_to_end(key)
        if len(self._recorded_at) > MAX_REMEMBERED:
            self._recorded_at.popitem(last=False)
        self.record(access, request)

    async def run(self) -> None:
        self._pending[:0] = await asyncio.to_thread(self._load)
        async with asyncio.TaskGroup() as group:
            group.create_task(run_with_restarts("deliver audit records", self._deliver_pending))
            group.create_task(run_with_restarts("save audit records", self._save_pending))

    async def _deliver_pending(self) -> None:
        while True:
            while batch := self._pending[:MAX_ACCESSES_PER_REPORT]:
                await self._manager.call_any("POST", access_audit.PATH, AccessReport(accesses=batch))
                del self._pending[: len(batch)]
                self._needs_saving.set()
            self._needs_delivery.clear()
            await self._needs_delivery.wait()

    async def _save_pending(self) -> None:
        while True:
            self._needs_saving.clear()
            await asyncio.to_thread(self._save, [*self._pending])
            await self._needs_saving.wait()

    def _save(self, accesses: list[UserAccess]) -> None:
        if accesses:
            write_file_atomically(self._file, msgspec.json.encode(AccessReport(accesses=accesses)))
        else:
            self._file.unlink(missing_ok=True)

    def _load(self) -> list[UserAccess]:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=AccessReport).accesses
        except FileNotFoundError:
            return []
        except (OSError, msgspec.DecodeError) as error:
            log.warning("undelivered audit records are lost", file=str(self._file), error=str(error))
            return []
