"""Records in each container's state the processes that the kernel has killed for memory, and the forks that it has denied.

The cgroups' counters are polled, because cgroup v1 announces no kills. No thread is used, because the node may be unable to start one.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from common.errors import NotFound
from common.model.task import FailedForks, MemoryConsumer, MemoryKills
from worker.engine.container.container import SERVICE_NAME_LABEL, Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.lifecycle.oom_score_update import update_oom_score
from worker.host.capacity import read_free_memory, read_memory_capacity
from worker.runtime.cgroup_stats import read_process_memory
from worker.runtime.cgroups import Cgroup

LIMIT_EVENT = "resource_limit"
POLL_INTERVAL = 5.0  # seconds
_FORK_REPORT_INTERVAL = timedelta(minutes=5)  # each report is a write to the managers' store


async def watch_limits(deps: ContainerDeps) -> None:
    while True:
        await asyncio.sleep(POLL_INTERVAL)
        node_memory = read_memory_capacity(deps.settings.cgroup_root)

        async for container, cgroup in _iter_running(deps):
            update_oom_score(container, cgroup, node_memory)
            await record_limit_counters(deps, container)


async def record_limit_counters(deps: ContainerDeps, container: Container) -> None:
    """Update the container's state from its cgroup. Call this again after an exit, before the cgroup is removed."""
    with suppress(NotFound):  # the run has been cleaned up
        cgroup = deps.runtime.cgroup(container.id)
        _record_failed_forks(deps, container, cgroup)
        await _record_memory_kills(deps, container, cgroup)


def _record_failed_forks(deps: ContainerDeps, container: Container, cgroup: Cgroup) -> None:
    previous = container.state.failed_forks or FailedForks()
    count = cgroup.failed_fork_count()
    now = datetime.now(UTC)
    if count <= previous.count or now - previous.last_at < _FORK_REPORT_INTERVAL:
        return

    if limit := cgroup.reached_process_limit():
        container.set_state(failed_forks=FailedForks(count=count, last_at=now, limit=limit))
        deps.publish_event(container, LIMIT_EVENT)


async def _record_memory_kills(deps: ContainerDeps, container: Container, cgroup: Cgroup) -> None:
    previous = container.state.memory_kills or MemoryKills()
    count = cgroup.oom_kill_count()
    if count <= previous.count:
        return

    # A hit is counted before its kill, so the previous record may already include it.
    hits = cgroup.memory_limit_hit_count()
    is_at_own_limit = hits > previous.limit_hits or hits >= count
    limit = cgroup.memory_limit() if is_at_own_limit else None

    started_at = container.state.started_at
    consumer = None if limit else await _find_largest_consumer(deps, container, cgroup)
    if container.state.started_at != started_at or (container.state.memory_kills or previous) != previous:
        return  # the container has exited, and its exit recorded the kill

    now = datetime.now(UTC)
    kills = MemoryKills(count=count, last_at=now, limit=limit or 0, largest_consumer=consumer, limit_hits=hits)
    container.set_state(memory_kills=kills)
    if previous.count:  # the runtime announces the first kill immediately
        deps.publish_event(container, "oom")
    deps.publish_event(container, LIMIT_EVENT)


async def _find_largest_consumer(deps: ContainerDeps, victim: Container, victim_cgroup: Cgroup) -> MemoryConsumer:
    """Return the service or standalone container that used the most memory before the kill.

    The node was full then, so the victim has lost at most what is free now.
    """
    victim_size = read_process_memory(victim_cgroup) + read_free_memory(deps.settings.cgroup_root)
    victim_size = min(victim_size, victim_cgroup.peak_memory() or victim_size)

    sizes = Counter({_identify_consumer(victim): victim_size})
    async for container, cgroup in _iter_running(deps):
        if container is not victim:
            sizes[_identify_consumer(container)] += read_process_memory(cgroup)

    [((name, is_service), size)] = sizes.most_common(1)
    return MemoryConsumer(name=name, is_service=is_service, size=size)


def _identify_consumer(container: Container) -> tuple[str, bool]:
    service = container.labels.get(SERVICE_NAME_LABEL)
    return service or container.name, bool(service)


async def _iter_running(deps: ContainerDeps) -> AsyncIterator[tuple[Container, Cgroup]]:
    for container in [each for each in deps.index if each.running]:
        await asyncio.sleep(0)  # there may be a thousand containers
        try:
            cgroup = deps.runtime.cgroup(container.id)
        except NotFound:
            continue
        if container.running:
            yield container, cgroup
