"""Tests connection draining on the worker: a stop waits for the manager's confirmation, up to a timeout."""

import asyncio

import pytest

from common.protocol import wire
from worker.agent.networks import draining
from worker.agent.networks.draining import ConnectionDrainer


class FakeManager:
    def __init__(self) -> None:
        self.request_ids: list[int] = []

    async def receive(self, message: wire.Message) -> None:
        assert isinstance(message, wire.Drain)
        self.request_ids.append(message.id)


async def already_synced() -> None:
    """Stand in for a node that has applied all updates and sent all statuses."""


async def run_ready_tasks() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


async def test_stop_waits_for_the_managers_drain_confirmation() -> None:
    manager, drainer = FakeManager(), ConnectionDrainer(already_synced, already_synced)
    drainer.begin_session(manager.receive)
    stops = [asyncio.create_task(drainer.wait_drained()) for _ in range(3)]
    await run_ready_tasks()
    assert (manager.request_ids, [stop.done() for stop in stops]) == ([1], [False] * 3)
    drainer.receive(wire.Drained(id=1))
    await run_ready_tasks()
    assert manager.request_ids == [1, 2], "stops that arrive after the first request must share the second"
    drainer.receive(wire.Drained(id=2))
    await asyncio.gather(*stops)


async def test_drain_request_is_resent_on_the_next_session() -> None:
    manager, other, drainer = FakeManager(), FakeManager(), ConnectionDrainer(already_synced, already_synced)
    drainer.begin_session(manager.receive)
    stop = asyncio.create_task(drainer.wait_drained())
    await run_ready_tasks()
    drainer.end_session()
    await run_ready_tasks()
    assert not stop.done()
    drainer.begin_session(other.receive)
    await run_ready_tasks()
    assert other.request_ids == [2]
    drainer.receive(wire.Drained(id=1))
    await run_ready_tasks()
    assert not stop.done(), "a response to the first request must not complete the second"
    drainer.receive(wire.Drained(id=2))
    await stop


async def test_stop_proceeds_after_a_timeout_and_does_not_wait_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(draining, "DRAIN_TIMEOUT", 0.01)
    drainer = ConnectionDrainer(already_synced, already_synced)
    await drainer.wait_drained()
    monkeypatch.setattr(draining, "DRAIN_TIMEOUT", 1000.0)
    await drainer.wait_drained()
