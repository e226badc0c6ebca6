"""Finds the largest container, log or volume while a disk is short of space, and reports it. A healthy node measures nothing."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import structlog
from msgspec.structs import replace

from common.aio.supervise import describe_failure
from common.aio.timeouts import wait_event
from common.errors import ShoalError
from common.model import NodeDescription
from common.model.disk_consumer import CONTAINER, LOG, VOLUME, DiskConsumer
from worker.disk.pressure import DiskPressureMonitor, DiskShortage
from worker.disk.usage import measure_each
from worker.engine.container.container import SERVICE_NAME_LABEL, TASK_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.images.rootfs import RootfsManager
from worker.volumes.local import LocalVolumeStore

MIN_MEASURE_INTERVAL = 15.0  # seconds
IDLE_FACTOR = 10  # the pause after a measurement, as a multiple of its duration
MIN_SHARE = 0.05  # of what is in use; deleting something smaller would not help

log = structlog.get_logger()


class Candidate(NamedTuple):
    consumer: DiskConsumer
    directory: Path


async def find_largest(candidates: Sequence[Candidate], shortage: DiskShortage) -> DiskConsumer | None:
    amounts = await measure_each([each.directory for each in candidates], count_files=shortage.lacks_inodes)
    largest = max(candidates, key=lambda each: amounts.get(each.directory, 0), default=None)
    amount = amounts.get(largest.directory, 0) if largest else 0
    if largest is None or amount <= shortage.used * MIN_SHARE:
        return None

    rounded = int(float(f"{amount:.2g}"))
    if shortage.lacks_inodes:
        return replace(largest.consumer, files=rounded)
    return replace(largest.consumer, size=rounded)


class LargestConsumerReporter:
    def __init__(
        self,
        monitor: DiskPressureMonitor,
        containers: ContainerManager,
        roots: RootfsManager,
        volumes: LocalVolumeStore,
    ) -> None:
        self._monitor = monitor
        self._containers = containers
        self._roots = roots
        self._volumes = volumes
        self.largest: DiskConsumer | None = None

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, largest_disk_consumer=self.largest if self._monitor.is_short else None)

    async def run(self) -> None:
        changed = self._monitor.changed
        while True:
            changed.clear()
            shortage = self._monitor.shortage
            if shortage is None:
                self.largest = None
                await changed.wait()
                continue

            started_at = time.monotonic()
            try:
                self.largest = await find_largest([*self._list_candidates(shortage)], shortage)
            except (ShoalError, OSError) as error:
                log.warning("failed to find what fills the disk", error=describe_failure(error))
            await asyncio.sleep((time.monotonic() - started_at) * IDLE_FACTOR)
            await wait_event(MIN_MEASURE_INTERVAL, changed)

    def _list_candidates(self, shortage: DiskShortage) -> Iterator[Candidate]:
        containers = self._containers.list()
        if shortage.affects_containers:
            for container in containers:
                yield from self._list_container_parts(container)
        if shortage.affects_volumes:
            services = {point.name: _get_service(each) for each in reversed(containers) for point in each.record.mounts}
            for volume in self._volumes.list():
                if not volume.options:  # otherwise it is on another file system, whose server may be down
                    consumer = DiskConsumer(kind=VOLUME, name=volume.name, service=services.get(volume.name, ""))
                    yield Candidate(consumer, Path(volume.mountpoint))

    def _list_container_parts(self, container: Container) -> Iterator[Candidate]:
        files = DiskConsumer(kind=CONTAINER, name=container.name, service=_get_service(container))
        yield Candidate(
            replace(files, task_id=container.labels.get(TASK_LABEL, "")), self._roots.diff_dir(container.id)
        )
        yield Candidate(replace(files, kind=LOG, path=str(container.log_path)), container.log_path.parent)


def _get_service(container: Container) -> str:
    return container.labels.get(SERVICE_NAME_LABEL, "")
