"""Measures how long the scheduler takes to place many tasks of one service on many nodes, on an in-memory store.

The counts match SwarmKit's own benchmark. A task counts as placed when its transaction commits.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Iterator

from bench.figure import BenchResult
from common.model import (
    ContainerSpec,
    Node,
    NodeDescription,
    NodeSpec,
    NodeStatus,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    Version,
)
from common.model.service import Placement
from manager.loops.driver import build_next_batch
from manager.loops.tasks.scheduler import Scheduler
from manager.loops.workqueue import ReconcileQueue
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store

ROUNDS = 3
BATCH_SIZE = 10_000  # objects per commit during setup
CONSTRAINTS = ["node.labels.zone == 1", "node.role == worker", "node.labels.missing != x"]


def main() -> Iterator[BenchResult]:
    yield from measure_scenario("place_10k_1k", 10_000, 1_000, [])
    yield from measure_scenario("place_100k_1k", 100_000, 1_000, [])
    yield from measure_scenario("constraints_100k_5k", 100_000, 5_000, CONSTRAINTS)


def measure_scenario(name: str, tasks: int, nodes: int, constraints: list[str]) -> list[BenchResult]:
    """Return the median wall time and CPU time. The latter is less sensitive to other load."""
    rounds = [asyncio.run(measure(tasks, nodes, constraints)) for _ in range(ROUNDS)]
    passed, used = (statistics.median(values) for values in zip(*rounds, strict=True))
    return [
        BenchResult(name=f"{name}_s", value=passed, unit="s"),
        BenchResult(name=f"{name}_cpu_s", value=used, unit="s"),
    ]


async def measure(tasks: int, nodes: int, constraints: list[str]) -> tuple[float, float]:
    """Return the wall and CPU seconds until all tasks are assigned to nodes that satisfy the constraints."""
    async with open_store(InMemoryConsensusLog()) as store:
        await _seed_store(store, tasks, nodes, constraints)
        agenda, events = ReconcileQueue([Scheduler()]), store.watch()
        started_at, begin_used = time.perf_counter(), time.process_time()
        agenda.start(store.view())
        while batch := await build_next_batch(agenda, store.view()):
            await store.commit(batch.changes)
            agenda.observe(await anext(events))
        taken = time.perf_counter() - started_at, time.process_time() - begin_used
        assert len(store.view().find(Task, "state", TaskState.ASSIGNED)) == tasks
    return taken


async def _seed_store(store: StateStore, tasks: int, nodes: int, constraints: list[str]) -> None:
    template = TaskSpec(container_spec=ContainerSpec(image="x"), placement=Placement(constraints=constraints))
    version = Version(index=1)
    objects: list[Node | Service | Task] = [_node(number) for number in range(nodes)]
    objects.append(Service(id="web", spec=ServiceSpec(name="web", task_template=template), spec_version=version))
    pending = TaskStatus(state=TaskState.PENDING)
    objects += [
        Task(
            id=f"task{number}",
            service_id="web",
            slot=number + 1,
            spec_version=version,
            status=pending,
            desired_state=TaskState.RUNNING,
        )
        for number in range(tasks)
    ]
    for start in range(0, len(objects), BATCH_SIZE):
        await store.commit([PutObject(object) for object in objects[start : start + BATCH_SIZE]])


def _node(number: int) -> Node:
    return Node(
        id=f"node{number}",
        spec=NodeSpec(labels={"zone": str(number % 3)}),
        description=NodeDescription(hostname=f"node{number}"),
        status=NodeStatus(state="ready"),
    )
