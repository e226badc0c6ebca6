"""Tests which workers must confirm an endpoint update before the manager lets a task stop."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import pytest

from common.model import Node, NodeStatus
from manager.dispatcher import draining
from manager.dispatcher.draining import DrainBarrier, EndpointAcks
from manager.store.base import Put
from manager.store.memory_log import MemoryLog
from manager.store.store import open_store


class FakeWorker:
    def __init__(self) -> None:
        self.owes = False
        self.telling = EndpointAcks(lambda: self.owes)

    def told(self, sequence: int) -> None:
        self.owes = False
        self.telling.record_sent(sequence)


async def is_still_pending(task: asyncio.Task[None]) -> bool:
    for _ in range(5):
        await asyncio.sleep(0)
    return not task.done()


async def test_worker_is_caught_up_once_it_confirms_pending_changes() -> None:
    worker = FakeWorker()
    await worker.telling.wait_until_applied()
    worker.owes = True
    waiting = asyncio.create_task(worker.telling.wait_until_applied())
    assert await is_still_pending(waiting), "the update has not been sent yet"
    worker.told(7)
    assert await is_still_pending(waiting), "the worker has not confirmed the update"
    worker.telling.record_applied(6)
    assert await is_still_pending(waiting), "the worker confirmed only an earlier update"
    worker.owes = True  # later changes are not awaited
    worker.telling.record_sent(8)
    worker.telling.record_applied(7)
    await waiting


async def test_disconnected_worker_is_not_awaited() -> None:
    worker = FakeWorker()
    worker.told(1)
    waiting = asyncio.create_task(worker.telling.wait_until_applied())
    assert await is_still_pending(waiting)
    worker.telling.close()
    await waiting


async def test_empty_update_needs_no_confirmation() -> None:
    worker = FakeWorker()
    worker.owes = True
    waiting = asyncio.create_task(worker.telling.wait_until_applied())
    worker.owes = False
    worker.telling.record_sent()
    await waiting


@asynccontextmanager
async def open_drain(workers: Mapping[str, FakeWorker], elsewhere: list[list[str]]) -> AsyncIterator[DrainBarrier]:
    async with open_store(MemoryLog()) as store:
        nodes = [Node(id=id, status=NodeStatus(state="ready")) for id in ("n1", "n2", "n3")]
        await store.commit([Put(node) for node in nodes])

        async def query_other_managers(revision: int) -> list[str]:
            assert revision == store.view().revision
            return elsewhere.pop(0) if len(elsewhere) > 1 else elsewhere[0]

        async def wait_for_writes() -> None: ...

        yield DrainBarrier(
            store, lambda: {id: worker.telling for id, worker in workers.items()}, query_other_managers, wait_for_writes
        )


async def test_drain_waits_for_ready_nodes_on_all_managers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(draining, "RECONNECT_POLL_INTERVAL", 0.001)
    workers = {"n1": FakeWorker()}
    workers["n1"].told(3)
    async with open_drain(workers, [["n2"], ["n2", "n3"]]) as made, asyncio.timeout(1):
        waiting = asyncio.create_task(made.wait_for_cluster())
        assert await is_still_pending(waiting)
        workers["n1"].telling.record_applied(3)
        await waiting


async def test_drain_times_out_on_unresponsive_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(draining, "DRAIN_TIMEOUT", 0.02)
    workers = {"n1": FakeWorker()}
    workers["n1"].told(3)
    async with open_drain(workers, [[]]) as made, asyncio.timeout(2):
        await made.wait_for_cluster()


async def test_drain_waits_until_the_revision_is_processed() -> None:
    async with open_drain({"n1": FakeWorker()}, [["n2", "n3"]]) as made:
        waiting = asyncio.create_task(made.wait_for_local_nodes(9))
        for _ in range(5):
            await asyncio.sleep(0)
        assert not waiting.done()
        made.record_dispatched(9)
        assert await waiting == ["n1"]
