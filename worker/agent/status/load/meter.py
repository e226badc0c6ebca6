"""Reads the load of this node about once a minute, at random times, so that periodic jobs do not distort its average."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Mapping

from common.host.process_activity import list_children, read_process_cpu_time
from common.preview_data import read_preview_id
from common.protocol.wire import NodeLoad, ResourceLoad
from worker.agent.status.load.summary import LoadReading, Workload, WorkloadReading, summarize_load
from worker.builder.container import BUILD_ID_PREFIX
from worker.engine.container.container import SERVICE_LABEL, SERVICE_NAME_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.host.capacity import read_free_memory, read_memory_capacity
from worker.host.host import read_meminfo
from worker.proxy.load import ProxyLoad
from worker.proxy.proxy import WebProxy
from worker.runtime.cgroup_stats import host_cpu_busy_time, host_cpu_total_time, read_cpu_time, read_process_memory
from worker.runtime.cgroups import Cgroup

READING_INTERVALS = (45.0, 75.0)  # the shortest and the longest, in seconds
_BUILD = Workload("a build", is_expendable=True)
_BACKUP = Workload("a backup", is_expendable=True)


class LoadMeter:
    """Measures the load of the node whose containers are in `cgroup_root`."""

    def __init__(self, cgroup_root: str, containers: ContainerManager, proxy: WebProxy) -> None:
        self._cgroup_root = cgroup_root
        self._containers = containers
        self._proxy = proxy

    async def measure(self, seconds: float) -> NodeLoad:
        """Return the average load of the next `seconds`."""
        deadline = time.monotonic() + seconds
        readings = [await self._read()]
        while (pause := random.uniform(*READING_INTERVALS)) < deadline - time.monotonic():
            await asyncio.sleep(pause)
            readings.append(await self._read())

        await asyncio.sleep(deadline - time.monotonic())
        readings.append(await self._read())
        return summarize_load(readings)

    async def _read(self) -> LoadReading:
        workloads = {each.id: _describe_container(each) for each in self._containers.list() if each.running}
        return await asyncio.to_thread(
            read_node, self._cgroup_root, workloads, _describe_proxy(self._proxy.load_monitor.load)
        )


def read_node(cgroup_root: str, containers: Mapping[str, Workload], proxy: ResourceLoad) -> LoadReading:
    """Read the counters of the host, of these containers (by ID) and of the running build steps and backups. Blocking."""
    builds = Cgroup(cgroup_root).controller_dir("memory").glob(f"{BUILD_ID_PREFIX}*")
    readings = {}
    for id, workload in {**containers, **{path.name: _BUILD for path in builds}}.items():
        cgroup = Cgroup(f"{cgroup_root}/{id}")
        readings[id] = WorkloadReading(workload, read_cpu_time(cgroup), read_process_memory(cgroup))
    for pid in list_children("restic"):
        readings[f"restic-{pid}"] = WorkloadReading(_BACKUP, read_process_cpu_time(pid), memory=0)

    memory = min(read_memory_capacity(cgroup_root), read_meminfo()["MemTotal"])  # LXC shows its limit only in meminfo
    return LoadReading(
        at=time.monotonic(),
        cpu_busy=host_cpu_busy_time(),
        cpu_total=host_cpu_total_time(),
        memory_used=memory - read_free_memory(cgroup_root),
        memory_total=memory,
        workloads=readings,
        proxy=proxy,
    )


def _describe_proxy(load: ProxyLoad | None) -> ResourceLoad:
    if load is None:
        return ResourceLoad(0.0)
    consumer = f"route {load.busiest_route}" if load.busiest_route else ""
    return ResourceLoad(load.connections / load.capacity, consumer)


def _describe_container(container: Container) -> Workload:
    labels = container.labels
    if SERVICE_LABEL not in labels or SERVICE_NAME_LABEL not in labels:
        return Workload(f"container {container.name}")
    return Workload(
        name=f"service {labels[SERVICE_NAME_LABEL]}",
        service_id=labels[SERVICE_LABEL],
        memory_limit=container.host_config.memory,
        is_expendable=bool(read_preview_id(labels)),
    )
