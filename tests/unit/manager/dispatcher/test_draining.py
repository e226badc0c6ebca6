"""Tests which workers must confirm an endpoint update before the manager lets a task stop."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import pytest

from common.model import Node, NodeStatus
from manager.dispatcher import draining
from manager.dispatcher.draining import EndpointAcks, EndpointDrainBarrier
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store


class FakeWorker:
    def __init__(self) -> None:
        self.has_unsent_changes = False
        self.acks = EndpointAcks(lambda: self.has_unsent_changes)

    def send_update(self, sequence: int) -> None:
        self.has_unsent_changes = False
        self.acks.record_sent(sequence)


async def is_still_pending(task: asyncio.Task[None]) -> bool:
    for _ in range(5):
        await asyncio.sleep(0)
    return not task.done()


async def test_worker_is_caught_up_once_it_confirms_pending_changes() -> None:
    worker = FakeWorker()
    await worker.acks.wait_until_applied()
    worker.has_unsent_changes = True
    waiting = asyncio.create_task(worker.acks.wait_until_applied())
    assert await is_still_pending(waiting), "the update has not been sent yet"
    worker.send_update(7)
    assert await is_still_pending(waiting), "the worker has not confirmed the update"
    worker.acks.record_applied(6)
    assert await is_still_pending(waiting), "the worker confirmed only an earlier update"
    worker.has_unsent_changes = True  # later changes are not awaited
    worker.acks.record_sent(8)
    worker.acks.record_applied(7)
    await waiting


async def test_disconnected_worker_is_not_awaited() -> None:
    worker = FakeWorker()
    worker.send_update(1)
    waiting = asyncio.create_task(worker.acks.wait_until_applied())
    assert await is_still_pending(waiting)
    worker.acks.close()
    await waiting


async def test_empty_update_needs_no_confirmation() -> None:
    worker = FakeWorker()
    worker.has_unsent_changes = True
    waiting = asyncio.create_task(worker.acks.wait_until_applied())
    worker.has_unsent_changes = False
    worker.acks.record_sent()
    await waiting


@asynccontextmanager
async def open_drain(
    workers: Mapping[str, FakeWorker], remote_acks: list[list[str]]
) -> AsyncIterator[EndpointDrainBarrier]:
    async with open_store(InMemoryConsensusLog()) as store:
        nodes = [Node(id=id, status=NodeStatus(state="ready")) for id in ("n1", "n2", "n3")]
        await store.commit([PutObject(node) for node in nodes])

        async def query_other_managers(revision: int) -> list[str]:
            assert revision == store.view().revision
            return remote_acks.pop(0) if len(remote_acks) > 1 else remote_acks[0]

        async def wait_for_writes() -> None: ...

        yield EndpointDrainBarrier(
            store, lambda: {id: worker.acks for id, worker in workers.items()}, query_other_managers, wait_for_writes
        )


async def test_drain_waits_for_ready_nodes_on_all_managers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(draining, "RECONNECT_POLL_INTERVAL", 0.001)
    workers = {"n1": FakeWorker()}
    workers["n1"].send_update(3)
    async with open_drain(workers, [["n2"], ["n2", "n3"]]) as barrier, asyncio.timeout(1):
        waiting = asyncio.create_task(barrier.wait_for_cluster())
        assert await is_still_pending(waiting)
        workers["n1"].acks.record_applied(3)
        await waiting


async def test_drain_times_out_on_unresponsive_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(draining, "DRAIN_TIMEOUT", 0.02)
    workers = {"n1": FakeWorker()}
    workers["n1"].send_update(3)
    async with open_drain(workers, [[]]) as barrier, asyncio.timeout(2):
        await barrier.wait_for_cluster()


async def test_drain_waits_until_the_revision_is_processed() -> None:
    async with open_drain({"n1": FakeWorker()}, [["n2", "n3"]]) as barrier:
        waiting = asyncio.create_task(barrier.wait_for_local_nodes(9))
        for _ in range(5):
            await asyncio.sleep(0)
        assert not waiting.done()
        barrier.record_dispatched(9)
        assert await waiting == ["n1"]
