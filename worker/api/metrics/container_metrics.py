"""Exports the resource usage of running containers to Prometheus.

Tasks are labeled by slot (web.1) rather than by name, so a replacement continues the same series and cardinality stays low.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict

from common.api.metrics import MetricsPage
from common.errors import NotFound
from common.host.container_stats import block_io_bytes
from worker.engine.container.container import SERVICE_NAME_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.network.assembly.networks import LocalNetworkManager
from worker.runtime.conmon import ConmonRuntime

LABELS = ("name", "service")
_TASK_NAME_LABEL = "com.docker.swarm.task.name"
LabelValues = tuple[str, ...]


async def collect_container_metrics(
    runtime: ConmonRuntime, networks: LocalNetworkManager, containers: ContainerManager
) -> MetricsPage:
    totals: defaultdict[str, Counter[LabelValues]] = defaultdict(Counter)
    for container in containers.list():
        if container.running:
            await _add_container_usage(runtime, networks, container, totals)
            await asyncio.sleep(0)  # let other tasks run: there may be thousands of containers
    page = MetricsPage("shoal_container_")
    page.add_multi_label_gauge(
        "memory_bytes", "Memory used by the container in bytes, including caches", LABELS, totals["memory"]
    )
    for name, help in {
        "cpu_seconds": "CPU time consumed by the container in seconds",
        "receive_bytes": "Network bytes received by the container",
        "transmit_bytes": "Network bytes transmitted by the container",
        "read_bytes": "Bytes read from disk by the container",
        "write_bytes": "Bytes written to disk by the container",
        "restarts": "Restarts triggered by the container's restart policy",
    }.items():
        page.add_counters(name, help, LABELS, totals[name].items())
    return page


async def _add_container_usage(
    runtime: ConmonRuntime,
    networks: LocalNetworkManager,
    container: Container,
    totals: defaultdict[str, Counter[LabelValues]],
) -> None:
    key = metric_label_values(container)
    try:
        stats = await runtime.stats(container.id)
        interfaces = networks.interface_stats(container.id).values()
    except NotFound:  # it just exited
        return
    totals["memory"][key] += stats["memory_stats"].get("usage", 0)
    totals["cpu_seconds"][key] += stats["cpu_stats"]["cpu_usage"]["total_usage"] / 1e9
    totals["receive_bytes"][key] += sum(counters["rx_bytes"] for counters in interfaces)
    totals["transmit_bytes"][key] += sum(counters["tx_bytes"] for counters in interfaces)
    read, written = block_io_bytes(stats)
    totals["read_bytes"][key] += read
    totals["write_bytes"][key] += written
    totals["restarts"][key] += container.state.restart_count


def metric_label_values(container: Container) -> LabelValues:
    """Return the container's values for LABELS. During an update, a slot's old and new tasks share one series."""
    task = container.labels.get(_TASK_NAME_LABEL, "")
    return task.rpartition(".")[0] or container.name, container.labels.get(SERVICE_NAME_LABEL, "")
