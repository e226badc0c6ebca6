"""Samples the cumulative resource usage of this node and its tasks."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Collection, Iterable
from pathlib import Path

import msgspec

from common.errors import NotFound
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.engine.http_stats import HttpStats, collect_http_stats
from worker.host.host import read_meminfo
from worker.network.assembly.networks import LocalNetworkManager
from worker.proxy.proxy import WebProxy
from worker.runtime.cgroup_stats import host_cpu_busy_time
from worker.runtime.conmon import ConmonRuntime
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.space import measure_pool_space

_REBOOT_SAFE_POLICIES = ("always", "unless-stopped")


class UsageCounters(msgspec.Struct, frozen=True, array_like=True):
    """Holds CPU time in nanoseconds, and memory, network and disk I/O in bytes. All but `memory` are cumulative."""

    cpu: int
    memory: int
    network: int = 0
    disk: int = 0


class DiskSpace(msgspec.Struct, frozen=True, array_like=True):
    """Holds the used and free bytes of the file system that contains `--root`."""

    used: int
    free: int


class StandaloneContainerCounts(msgspec.Struct, frozen=True, array_like=True):
    """Counts the running standalone containers. `non_restarting` is the number that would not start again after a reboot."""

    running: int
    non_restarting: int


class UsageSample(msgspec.Struct, frozen=True):
    """Holds one usage sample of a node, with `tasks` by task ID and `web` by service name.

    `at` is in seconds on the node's monotonic clock.
    """

    at: float
    node: UsageCounters
    tasks: dict[str, UsageCounters]
    disk: DiskSpace | None = None
    standalone: StandaloneContainerCounts = msgspec.field(name="others", default=StandaloneContainerCounts(0, 0))
    web: dict[str, HttpStats] = {}


class UsageSampler:
    """Samples the node's usage. Free space is that of the file system that holds `root`."""

    def __init__(
        self,
        root: Path,
        runtime: ConmonRuntime,
        networks: LocalNetworkManager,
        proxy: WebProxy,
        containers: ContainerManager,
    ) -> None:
        self._root = root
        self._runtime = runtime
        self._networks = networks
        self._proxy = proxy
        self._containers = containers

    async def sample_node(self) -> UsageSample:
        tasks = await self.sample_tasks()
        disk = await asyncio.to_thread(_disk_space, self._root)
        standalone, web = count_standalone_containers(self._containers.list()), await collect_http_stats(self._proxy)
        return UsageSample(
            time.monotonic(), UsageCounters(host_cpu_busy_time(), _host_memory_used()), tasks, disk, standalone, web
        )

    async def sample_tasks(self, task_ids: Collection[str] | None = None) -> dict[str, UsageCounters]:
        """Return the counters of running tasks by task ID, limited to `task_ids` if it is given."""
        tasks = {}
        for container in self._containers.list():
            task = container.labels.get(TASK_LABEL) if container.running else None
            if task and (task_ids is None or task in task_ids):
                try:
                    usage = await self._runtime.resource_usage(container.id)
                    networks = self._networks.interface_stats(container.id).values()
                except NotFound:  # the container has just exited
                    continue
                network = sum(counters["rx_bytes"] + counters["tx_bytes"] for counters in networks)
                tasks[task] = UsageCounters(usage.cpu, usage.memory, network, usage.disk)
                await asyncio.sleep(0)  # yield to the event loop: there may be a thousand containers
        return tasks


def _disk_space(root: Path) -> DiskSpace:
    """Measure the disk of `root`. Unused space inside a pool file counts as free."""
    stats = os.statvfs(root)
    pool = VolumePoolLayout(root)
    pool_free = measure_pool_space(pool).pool_free if pool.image.exists() else 0
    used = (stats.f_blocks - stats.f_bfree) * stats.f_frsize
    return DiskSpace(used - pool_free, stats.f_bavail * stats.f_frsize + pool_free)


def count_standalone_containers(containers: Iterable[Container]) -> StandaloneContainerCounts:
    running = [container for container in containers if container.running and TASK_LABEL not in container.labels]
    return StandaloneContainerCounts(
        len(running),
        sum(container.host_config.restart_policy.name not in _REBOOT_SAFE_POLICIES for container in running),
    )


def _host_memory_used() -> int:
    """Return the host memory in use (total minus available), in bytes."""
    meminfo = read_meminfo()
    return meminfo["MemTotal"] - meminfo["MemAvailable"]
