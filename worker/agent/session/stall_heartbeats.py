"""Sends heartbeats from another thread while the daemon's event loop is blocked, as by a stalled disk.

Any file access can block, including a read or an import, so moving writes off the loop cannot keep heartbeats flowing by itself. The
thread opens an ordinary session, acts on none of its assignments, and closes it when the loop runs again. It gives up after
MAX_DISK_STALL, so that a daemon that hangs for good still leads to a failover.

On the only manager's node, the thread also offers promises to the primaries of its replicas (worker/storage/fencing/promise_offers.py).
It does so for as long as the stall lasts.

The thread must not log, because the blocked loop may hold the logger's lock.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

import structlog

from common.aio.daemon_thread import run_in_daemon_thread
from common.protocol import wire
from common.protocol.assignment_journal import merge_assignments
from worker.agent.base import SessionMembership
from worker.agent.connection import ManagerConnection, connect_to_manager, reraise_cancellation
from worker.agent.session.dialer import SESSION_ERRORS, order_managers
from worker.disk.hangs import MAX_DISK_STALL
from worker.storage.fencing.lease import VolumeLease

PING_INTERVAL = 1.0  # seconds; also how long the loop may take to respond
SOLE_NODE_PING_INTERVAL = 10.0  # seconds; its grace period is longer
RESUME_POLL_INTERVAL = 0.05  # seconds
CONNECT_TIMEOUT = 3.0  # seconds
RETRY_DELAY = 0.2  # seconds

log = structlog.get_logger()


@dataclass(eq=False)
class StallHeartbeats:
    """Watches the event loop. All callbacks run in the watching thread.

    `make_hello` returns None until the node has had a session. `require_working_disks` raises Unavailable if one hangs for good.
    """

    membership: SessionMembership
    lease: VolumeLease
    make_hello: Callable[[], wire.Hello | None]
    has_other_nodes: Callable[[], bool]
    require_working_disks: Callable[[], None]
    offer_promises: Callable[[], Awaitable[None]]  # runs until it is canceled

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        cpu_clock = time.pthread_getcpuclockid(threading.get_ident())
        stopped = threading.Event()
        try:
            await asyncio.wrap_future(
                run_in_daemon_thread(lambda: self._watch(loop, cpu_clock, stopped), "stall watch")
            )
        finally:
            stopped.set()

    def _watch(self, loop: asyncio.AbstractEventLoop, cpu_clock: int, stopped: threading.Event) -> None:
        while not stopped.wait(PING_INTERVAL if self.has_other_nodes() else SOLE_NODE_PING_INTERVAL):
            resumed = threading.Event()
            loop.call_soon_threadsafe(resumed.set)
            if not _is_blocked(resumed, cpu_clock):
                continue

            started_at = time.monotonic()
            asyncio.run(self._bridge_stall(resumed))
            loop.call_soon_threadsafe(_log_stall, time.monotonic() - started_at)

    async def _bridge_stall(self, resumed: threading.Event) -> None:
        offers = asyncio.ensure_future(self.offer_promises())
        await self._send_heartbeats(resumed)
        while not resumed.is_set():  # noqa: ASYNC110 (another thread sets it)
            await asyncio.sleep(RESUME_POLL_INTERVAL)
        offers.cancel()
        with suppress(asyncio.CancelledError):
            await offers

    async def _send_heartbeats(self, resumed: threading.Event) -> None:
        hello = self.make_hello()
        if hello is None:
            return

        limit = MAX_DISK_STALL if self.has_other_nodes() else None  # a sole node has nothing to fail over to
        sender = asyncio.create_task(self._keep_connected(hello), name="stall heartbeats")
        with suppress(*SESSION_ERRORS):  # includes the timeout
            async with asyncio.timeout(limit):
                while not resumed.is_set():
                    self.require_working_disks()
                    await asyncio.sleep(RESUME_POLL_INTERVAL)
        sender.cancel()
        with suppress(asyncio.CancelledError):
            await sender

    async def _keep_connected(self, hello: wire.Hello) -> None:
        while True:
            for address in order_managers(self.membership.managers(), ""):
                try:
                    await self._serve_session(address, hello)
                except* SESSION_ERRORS:
                    pass
                reraise_cancellation()
            await asyncio.sleep(RETRY_DELAY)

    async def _serve_session(self, address: str, hello: wire.Hello) -> None:
        self.require_working_disks()
        conn = await connect_to_manager(address, hello, self.membership.client_context(), CONNECT_TIMEOUT)
        self.lease.held_promises.begin_session()
        heartbeats = conn.send_heartbeats(
            self.lease.heartbeat_timestamp, lambda: hello.description, lambda: None, lambda _: None
        )
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(heartbeats, name="heartbeats")
                group.create_task(conn.monitor_liveness(lambda: len(self.membership.managers()) > 1), name="liveness")
                await self._renew_lease(conn)
        finally:
            await conn.close()

    async def _renew_lease(self, conn: ManagerConnection) -> None:
        """Pass each acknowledgment to the lease, with the placements that the manager sent before it."""
        received = wire.Assignments()

        def record_ack(sent_at: float) -> None:
            self.lease.record_ack_from_thread(sent_at, received.homes.values())

        async for message in conn.messages(record_ack):
            if isinstance(message, wire.Complete):
                received = message.assignments
            elif isinstance(message, wire.Incremental):
                received = merge_assignments(received, message)


def _is_blocked(resumed: threading.Event, cpu_clock: int) -> bool:
    """Return False once the loop responds, or True once it has used no CPU time for a whole interval. A busy loop is not blocked."""
    cpu_time = -1.0
    while not resumed.wait(PING_INTERVAL):
        previous = cpu_time
        cpu_time = time.clock_gettime(cpu_clock)
        if cpu_time == previous:
            return True
    return False


def _log_stall(seconds: float) -> None:
    log.warning("the daemon was blocked, probably by a stalled disk", seconds=round(seconds + 2 * PING_INTERVAL))
