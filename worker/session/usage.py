"""What this node's services use, counted every 5 minutes and told to a manager; and what some tasks use, whenever one asks.

Nodes count at different moments of these 5 minutes, so that managers are not told by all at once. While there is no session, the last
hour waits.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping

from common import wire
from worker.engine.container.container import SERVICE_LABEL, TASK_LABEL
from worker.engine.counted import Counters, Sample, of_tasks, sample
from worker.node.node import Engine
from worker.session.numbers import ask

EVERY = 300  # seconds
FIRST = 5.0  # seconds after the start, after which there is something to show
KEPT = 12
_NOTHING = Counters(0, 0)


class UsageReports:
    """`run()` for as long as the worker runs, `serve()` during a session."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._moment = random.uniform(0.1, 0.9) * EVERY
        self._waiting: deque[wire.Usage] = deque(maxlen=KEPT)
        self._some = asyncio.Event()

    async def run(self) -> None:
        before, pause = await sample(self._engine), FIRST
        while True:
            await asyncio.sleep(pause)
            now, at = await sample(self._engine), int(time.time()) // EVERY * EVERY
            self._waiting.append(report(at, before, now, self._services()))
            self._some.set()
            before, pause = now, at + EVERY + self._moment - time.time()

    def _services(self) -> dict[str, str]:
        labels = (container.labels for container in self._engine.containers.list())
        return {
            known[TASK_LABEL]: known[SERVICE_LABEL]
            for known in labels
            if TASK_LABEL in known and SERVICE_LABEL in known
        }

    async def loads(self, request: wire.LoadRequest) -> wire.LoadReport:
        answers = await asyncio.gather(*(ask(self._engine, number) for number in request.numbers.values()))
        counted = await of_tasks(self._engine, frozenset(request.tasks))
        found = {task: (used.cpu, used.memory) for task, used in counted.items()}
        numbers = dict(zip(request.numbers, answers, strict=True))
        at = time.monotonic()
        idle = await self._engine.networks.web.idle(request.visits) if request.visits else {}
        return wire.LoadReport(id=request.id, at=at, tasks=found, numbers=numbers, idle=idle)

    async def serve(self, send: Callable[[wire.Message], Awaitable[None]]) -> None:
        while True:
            await self._some.wait()
            while self._waiting:
                await send(self._waiting[0])
                self._waiting.popleft()
            self._some.clear()


def report(at: int, before: Sample, now: Sample, services: Mapping[str, str]) -> wire.Usage:
    """`services`: their ids by those of tasks. A task that was not there before has counted from nothing since."""
    seconds = max(now.at - before.at, 1e-3)
    found: dict[str, wire.Used] = {}
    for task, counted in now.tasks.items():
        if service := services.get(task):
            cpu, memory, network = found.get(service, (0.0, 0, 0))
            last = before.tasks.get(task, _NOTHING)
            found[service] = (
                round(cpu + _more(last.cpu, counted.cpu) / seconds / 1e9, 4),
                memory + counted.memory,
                network + int(_more(last.network, counted.network) / seconds),
            )
    cpu = round(_more(before.node.cpu, now.node.cpu) / seconds / 1e9, 3)
    return wire.Usage(at=at, node=(cpu, now.node.memory, now.disk.used if now.disk else 0), services=found)


def _more(before: int, now: int) -> int:
    """A container that was started again counts from 0."""
    return now - before if now >= before else now
