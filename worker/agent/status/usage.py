"""Reports the resource usage of this node's services every 5 minutes, and the load of specific tasks on request.

Each node samples at a random offset within the interval, to spread the load on the managers. Without a session, up to an hour of
reports is buffered.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from functools import partial

from msgspec.structs import replace

from common.protocol import wire
from worker.agent.status.hostname_lists import HostnameListReader
from worker.agent.status.load.meter import LoadMeter
from worker.agent.status.scrape import fetch_from_task, scrape_metric
from worker.engine.container.container import SERVICE_LABEL, TASK_LABEL
from worker.engine.containers import ContainerManager
from worker.engine.resource_usage import UsageCounters, UsageSample, UsageSampler
from worker.network.assembly.networks import LocalNetworkManager
from worker.proxy.proxy import WebProxy

REPORT_INTERVAL = wire.USAGE_INTERVAL
FIRST_REPORT_DELAY = 5.0  # seconds; short, so that data is available soon after startup
MAX_BUFFERED_REPORTS = 12
_ZERO_COUNTERS = UsageCounters(0, 0)


class UsageReporter:
    """Samples and sends usage. Call `run` for the worker's lifetime and `send_reports` for each session."""

    def __init__(
        self,
        networks: LocalNetworkManager,
        proxy: WebProxy,
        containers: ContainerManager,
        sampler: UsageSampler,
        meter: LoadMeter,
    ) -> None:
        self._networks = networks
        self._proxy = proxy
        self._containers = containers
        self._sampler = sampler
        self._meter = meter
        self._hostname_lists = HostnameListReader(partial(fetch_from_task, networks, containers))
        self._sample_offset = random.uniform(0.1, 0.9) * REPORT_INTERVAL
        self._pending: deque[wire.Usage] = deque(maxlen=MAX_BUFFERED_REPORTS)
        self._not_empty = asyncio.Event()

    async def run(self) -> None:
        before, delay = await self._sampler.sample_node(), FIRST_REPORT_DELAY
        is_first = True
        while True:
            load = await self._meter.measure(delay)
            sample, at = await self._sampler.sample_node(), int(time.time()) // REPORT_INTERVAL * REPORT_INTERVAL
            report = build_usage_report(at, before, sample, self._service_ids_by_task())
            if not is_first:  # a manager ignores the first report if the previous daemon has reported that interval
                report = replace(report, history=self._proxy.counters.take_unreported(), load=load)
            is_first = False

            self._pending.append(report)
            self._not_empty.set()
            before, delay = sample, at + REPORT_INTERVAL + self._sample_offset - time.time()

    def _service_ids_by_task(self) -> dict[str, str]:
        label_sets = (container.labels for container in self._containers.list())
        return {
            item[TASK_LABEL]: item[SERVICE_LABEL] for item in label_sets if TASK_LABEL in item and SERVICE_LABEL in item
        }

    async def measure_load(self, request: wire.LoadRequest) -> wire.LoadReport:
        values = await asyncio.gather(
            *(scrape_metric(self._networks, self._containers, metric) for metric in request.metrics.values())
        )
        counters = await self._sampler.sample_tasks(frozenset(request.tasks))
        tasks = {task: (usage.cpu, usage.memory) for task, usage in counters.items()}
        metrics = dict(zip(request.metrics, values, strict=True))
        at = time.monotonic()
        idle = await self._proxy.traffic.idle_seconds(request.idle_services) if request.idle_services else {}
        requests = self._proxy.failures.report(request.routes) if request.routes else {}
        totals = await self._proxy.counters.count_since(request.releases) if request.releases else {}
        updating = request.updating_services
        responses = await self._proxy.task_responses.take_counts(updating) if updating else {}
        history = await self._proxy.counters.read_unreported(request.history_route) if request.history_route else {}
        hostname_list = await self._hostname_lists.read(request.hostname_list) if request.hostname_list else None
        notable = None
        if request.notable_routes:
            notable = self._proxy.notable_requests.list_latest(request.notable_routes, request.notable_filter)
        return wire.LoadReport(
            hostname_list=hostname_list,
            id=request.id,
            at=at,
            tasks=tasks,
            metrics=metrics,
            idle=idle,
            requests=requests,
            totals=totals,
            responses=responses,
            history=history,
            notable=notable,
        )

    async def send_reports(self, send: Callable[[wire.Message], Awaitable[None]]) -> None:
        while True:
            await self._not_empty.wait()
            while self._pending:
                await send(self._pending[0])
                self._pending.popleft()
            self._not_empty.clear()


def build_usage_report(at: int, before: UsageSample, after: UsageSample, services: Mapping[str, str]) -> wire.Usage:
    """Compute the usage between two samples. `services` maps task IDs to service IDs. A new task's counters start from zero."""
    seconds = max(after.at - before.at, 1e-3)
    by_service: dict[str, wire.UsageSample] = {}
    for task, counters in after.tasks.items():
        if service := services.get(task):
            cpu, memory, network = by_service.get(service, (0.0, 0, 0))
            last = before.tasks.get(task, _ZERO_COUNTERS)
            by_service[service] = (
                round(cpu + _counter_delta(last.cpu, counters.cpu) / seconds / 1e9, 4),
                memory + counters.memory,
                network + int(_counter_delta(last.network, counters.network) / seconds),
            )
    cpu = round(_counter_delta(before.node.cpu, after.node.cpu) / seconds / 1e9, 3)
    return wire.Usage(at=at, node=(cpu, after.node.memory, after.disk.used if after.disk else 0), services=by_service)


def _counter_delta(before: int, after: int) -> int:
    """Return a counter's increase, allowing for the reset when a container restarts."""
    return after - before if after >= before else after
