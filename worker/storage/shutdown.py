"""Syncs replicated volumes when the host shuts down, so that a failover during the reboot loses no write.

The session and the local manager keep running meanwhile, so the failover timeout does not start before the sync has finished.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import structlog

from common.aio.supervise import describe_failure
from common.errors import ShoalError
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.stopping import is_host_shutting_down
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.replicator import VolumeReplicator

SYNC_TIMEOUT = 600.0  # seconds; TimeoutStopSec in shoald.service must be longer
SYNC_ATTEMPTS = 3
_RETRY_DELAY = 1.0  # seconds

log = structlog.get_logger()


async def sync_volumes_on_host_shutdown(
    containers: ContainerManager,
    quiescer: VolumeQuiescer,
    replicator: VolumeReplicator,
    conflicting_tasks: Sequence[asyncio.Task[None]],
) -> None:
    """Stop the writers of replicated volumes and sync the replicas. Do nothing if only the daemon is stopping.

    `conflicting_tasks` are canceled first: they would restart the writers, or hold the volumes for a backup.
    """
    names = replicator.replicated_volume_names()
    if not names or not await asyncio.to_thread(is_host_shutting_down):
        return

    containers.block_starts()
    for task in conflicting_tasks:
        task.cancel()
    replicator.stop_periodic_syncs()
    writers = {writer.id: writer for name in names for writer in quiescer.find_writers(name)}
    await containers.stop_for_shutdown([*writers.values()])

    log.info("host is shutting down, waiting for the last sync of replicated volumes", volumes=names)
    try:
        async with asyncio.timeout(SYNC_TIMEOUT):
            await asyncio.gather(*(_sync_volume(replicator, name) for name in names))
    except TimeoutError:
        log.error("last sync before the shutdown timed out, a failover would lose recent writes")


async def _sync_volume(replicator: VolumeReplicator, name: str) -> None:
    for _ in range(SYNC_ATTEMPTS):
        try:
            await replicator.sync_stopped_volume(name)
            return
        except (ShoalError, OSError) as error:
            log.error("last sync before the shutdown failed", volume=name, error=describe_failure(error))
        await asyncio.sleep(_RETRY_DELAY)
