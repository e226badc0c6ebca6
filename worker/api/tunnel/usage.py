"""Streams the resource usage of all tasks and nodes. Each node samples on request, and the node serving the dashboard aggregates.

Nothing is sampled while no client is subscribed, and all subscribers share the same samples.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.auth.caller import DEPLOY
from common.net.tunnel_api import LOCATE_PATH, NodeLocation
from common.responses.usage import UsageSampleJson
from worker.api.tunnel.pool import NodeTunnelPool
from worker.engine.http_stats import HttpStats, http_rates, merge_http_stats
from worker.engine.resource_usage import UsageCounters, UsageSample, UsageSampler
from worker.membership.manager_api import LocalManagerClient

NODE_USAGE_PATH = "/shoal/v1/usage"
CLUSTER_USAGE_PATH = "/shoal/v1/cluster/usage"
SAMPLE_INTERVAL = 4.0  # seconds; short enough to keep pooled connections open
_INITIAL_SAMPLE_INTERVAL = 1.0  # seconds between the first two samples, since rates need two

T = TypeVar("T")
NodeSamples = Mapping[str, UsageSample]  # by node ID


def routes(sampler: UsageSampler) -> list[web.RouteDef]:
    return [web.get(NODE_USAGE_PATH, partial(_get_node_usage, sampler))]


async def _get_node_usage(sampler: UsageSampler, _: web.Request) -> web.Response:
    return http.json_response(await sampler.sample_node())


class ClusterUsageEndpoints:
    def __init__(self, manager: LocalManagerClient, pool: NodeTunnelPool) -> None:
        self._manager = manager
        self._pool = pool
        self._sample_lock = asyncio.Lock()
        self._previous: NodeSamples = {}
        self._current: NodeSamples = {}
        self._next_sample_at = 0.0  # monotonic time

    def routes(self) -> list[web.RouteDef]:
        return [web.get(CLUSTER_USAGE_PATH, self._stream_usage)]

    async def _stream_usage(self, request: web.Request) -> web.StreamResponse:
        """`GET /shoal/v1/cluster/usage`: Streams usage every 4 seconds. `tasks`, by ID: CPUs in use, memory in bytes, and
        network and disk I/O in bytes per second. `nodes`: CPUs and memory. `disks`, by node: used and free bytes. `web`, by
        service: responses per second (a list from `1xx` to `5xx`), failed requests, and task response time in seconds.
        """
        self._manager.require_local_manager()
        return await http.stream_response(request, self._usage_lines(), "application/x-ndjson")

    async def _usage_lines(self) -> AsyncGenerator[bytes, None]:
        scope = UsageScopeFilter(self._manager.get)
        while True:
            async with self._sample_lock:
                if time.monotonic() >= self._next_sample_at:
                    await self._refresh_samples()
                previous, current = self._previous, self._current
            yield encode_usage_line(previous, await scope.filter_samples(current))
            await asyncio.sleep(self._next_sample_at - time.monotonic())

    async def _refresh_samples(self) -> None:
        """Sample all nodes once for all subscribers. The previous sample is dropped if it is too old to compute rates from."""
        previous = self._current if time.monotonic() < self._next_sample_at + SAMPLE_INTERVAL else {}
        samples = await self._sample_all_nodes()
        self._previous, self._current = previous, samples
        self._next_sample_at = time.monotonic() + (SAMPLE_INTERVAL if previous else _INITIAL_SAMPLE_INTERVAL)

    async def _sample_all_nodes(self) -> NodeSamples:
        nodes = msgspec.json.decode(await self._manager.call("GET", LOCATE_PATH), type=list[NodeLocation])
        samples = {}
        for node, result in await self._pool.get_json_from_nodes(nodes, NODE_USAGE_PATH, SAMPLE_INTERVAL / 2):
            with suppress(msgspec.ValidationError):  # the node did not respond
                samples[node.node_id] = msgspec.convert(result, UsageSample)
        return samples


class UsageScopeFilter:
    """Limits one stream to the caller's own stacks if the caller has the deploy role.

    The manager is queried again only when new tasks or services appear.
    """

    def __init__(self, query_manager: Callable[..., Awaitable[Any]]) -> None:
        self._query_manager = query_manager
        self._checked_keys: dict[str, set[str]] = {}
        self._visible_keys: dict[str, set[str]] = {}

    async def filter_samples(self, samples: NodeSamples) -> NodeSamples:
        if caller.current_caller().role != DEPLOY:
            return samples
        tasks = await self._get_visible("/tasks", {id for sample in samples.values() for id in sample.tasks})
        services = await self._get_visible("/services", {name for sample in samples.values() for name in sample.web})
        return {
            id: replace(sample, tasks=_select_keys(sample.tasks, tasks), web=_select_keys(sample.web, services))
            for id, sample in samples.items()
        }

    async def _get_visible(self, path: str, keys: set[str]) -> set[str]:
        """Return the IDs and names at `path` that the caller can see, querying the manager if `keys` has new entries."""
        if not keys <= self._checked_keys.get(path, set()):
            items = await self._query_manager(path, [])
            self._visible_keys[path] = {
                name for item in items for name in (item["ID"], item.get("Spec", {}).get("Name"))
            }
            self._checked_keys[path] = keys
        return self._visible_keys.get(path, set())


def _select_keys(values: Mapping[str, T], keys: Collection[str]) -> dict[str, T]:
    return {name: value for name, value in values.items() if name in keys}


def encode_usage_line(previous: NodeSamples, current: NodeSamples) -> bytes:
    """Encode one JSON line of usage for the nodes and tasks present in both samples.

    Task values are as in `_usage_rates`; nodes have only CPUs and memory. `disks` has used and free bytes, and `web` has HTTP response
    rates by service.
    """
    nodes, tasks = {}, {}
    web: defaultdict[str, list[HttpStats]] = defaultdict(list)
    disks = {id: (sample.disk.used, sample.disk.free) for id, sample in current.items() if sample.disk}
    for id, sample in current.items():
        if (last := previous.get(id)) is None or (seconds := sample.at - last.at) <= 0:
            continue
        nodes[id] = _usage_rates(last.node, sample.node, seconds)[:2]
        for task, counters in sample.tasks.items():
            if task in last.tasks:
                tasks[task] = _usage_rates(last.tasks[task], counters, seconds)
        for service, stats in sample.web.items():
            if service in last.web:
                web[service].append(http_rates(last.web[service], stats, seconds))
    responses = {service: merge_http_stats(rates) for service, rates in web.items()}
    usage: UsageSampleJson = {"at": int(time.time()), "tasks": tasks, "nodes": nodes, "disks": disks, "web": responses}
    return msgspec.json.encode(usage) + b"\n"


def _usage_rates(previous: UsageCounters, current: UsageCounters, seconds: float) -> tuple[float, int, int, int]:
    """Return (CPUs, memory bytes, network bytes/s, disk bytes/s). Rates are clamped at 0, because a restart resets the counters."""
    return (
        round(max(current.cpu - previous.cpu, 0) / seconds / 1e9, 3),
        current.memory,
        int(max(current.network - previous.network, 0) / seconds),
        int(max(current.disk - previous.disk, 0) / seconds),
    )
