"""Hands this node's work over when its host shuts down. A restart of only the daemon leaves everything running.

1. The managers move the tasks and volumes that can leave quickly (manager/scheduling/scheduler/evacuation.py). Meanwhile, external
   load balancers get time to notice the failing health URL.
2. The remaining tasks leave load balancing.
3. The writers of the remaining replicated volumes stop, and a final sync makes a later failover lossless.
4. The only manager's node promises not to take over other nodes' volumes, so that their tasks keep running during its reboot.
5. All other containers stop. They come last because the previous steps may depend on one, such as a VPN.

The session and the local manager keep running meanwhile, so the failover timeout does not start early. The manager transfers its
leadership when it exits. Every step has a time limit, and their sum is below TimeoutStopSec in shoald.service.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from datetime import datetime

import structlog

from common.aio.supervise import describe_failure
from common.aio.timeouts import wait_event
from common.errors import ShoalError
from worker.agent.shutdown_reporter import ShutdownReporter
from worker.agent.status.node_health import NodeHealthMonitor
from worker.engine.container.container import Container
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.freezer import is_suspended_past_deadline
from worker.engine.lifecycle.stopping import is_host_shutting_down
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.replicator import VolumeReplicator

SYNC_DEADLINE = 600.0  # seconds from the start of the shutdown
TASK_DRAIN_TIMEOUT = 30.0  # seconds for requests in progress and pre_stop hooks
SYNC_ATTEMPTS = 3
_RETRY_DELAY = 1.0  # seconds
_SUSPENSION_POLL_INTERVAL = 0.5  # seconds

log = structlog.get_logger()


@dataclass(eq=False)
class HostShutdown:
    """Runs the steps of a shutdown. `drain_task` takes a task's container out of load balancing."""

    containers: ContainerManager
    quiescer: VolumeQuiescer
    replicator: VolumeReplicator
    reporter: ShutdownReporter
    drain_task: Callable[[Container], Awaitable[None]]
    health: NodeHealthMonitor
    offer_promises: Callable[[], Awaitable[None]]
    stop_containers: Callable[[Sequence[Container]], Awaitable[None]]

    async def run_if_host_is_stopping(self, engine: asyncio.Task[None], backups: asyncio.Task[None]) -> None:
        """Do nothing if only the daemon is stopping. Both tasks are canceled: they would restart containers, and hold volumes."""
        if not await asyncio.to_thread(is_host_shutting_down):
            return
        self.health.report_shutdown()
        sync_deadline = asyncio.get_running_loop().time() + SYNC_DEADLINE
        backups.cancel()
        drained = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            try:
                early_stops = group.create_task(self._stop_suspended_writers(drained), name="suspended writers")
                notice = group.create_task(self.health.wait_for_load_balancers(), name="load balancer notice")
                await self.reporter.wait_for_evacuation(can_stop=notice.done)
                reports = group.create_task(self.reporter.repeat_unconfirmed_report(), name="shutdown reports")
                await notice

                self.containers.block_starts()
                self.replicator.stop_periodic_syncs()
                await self._drain_tasks()
                drained.set()
                await early_stops
                engine.cancel()

                if names := self.replicator.replicated_volume_names():
                    writers = {writer.id: writer for name in names for writer in self.quiescer.find_writers(name)}
                    await self.stop_containers([*writers.values()])
                    await self._sync_volumes(names, sync_deadline)
                await self.offer_promises()
            finally:
                await self.stop_containers(self.containers.list())
            await self.offer_promises()  # again, because a primary that has reconnected meanwhile has dropped them
            reports.cancel()
        await self.reporter.report_saved_data()

    async def _stop_suspended_writers(self, until: asyncio.Event) -> None:
        """Stop the writers that fencing suspends, because they can save their data only until their lease expires."""
        while not await wait_event(_SUSPENSION_POLL_INTERVAL, until):
            suspended = [container for container in self.containers.list() if container.suspended]
            if writers := [container for container in suspended if not is_suspended_past_deadline(container)]:
                await self.stop_containers(writers)

    async def _drain_tasks(self) -> None:
        try:
            async with asyncio.timeout(TASK_DRAIN_TIMEOUT):
                await asyncio.gather(*map(self.drain_task, self.containers.list()))
        except TimeoutError:
            log.warning("timed out waiting for requests and pre_stop hooks, stopping tasks anyway")

    async def _sync_volumes(self, names: Sequence[str], deadline: float) -> None:
        log.info("host is shutting down, waiting for the last sync of replicated volumes", volumes=names)
        final_syncs: dict[str, datetime] = {}
        try:
            async with asyncio.timeout_at(deadline):
                await asyncio.gather(*(self._sync_volume(name, final_syncs) for name in names))
        except TimeoutError:
            log.error("last sync before the shutdown timed out, a failover would lose recent writes")
        if final_syncs:
            await self.reporter.report_final_syncs(final_syncs)

    async def _sync_volume(self, name: str, final_syncs: dict[str, datetime]) -> None:
        for _ in range(SYNC_ATTEMPTS):
            try:
                if taken_at := await self.replicator.sync_stopped_volume(name):
                    final_syncs[name] = taken_at
                return
            except (ShoalError, OSError) as error:
                log.error("last sync before the shutdown failed", volume=name, error=describe_failure(error))
            await asyncio.sleep(_RETRY_DELAY)
