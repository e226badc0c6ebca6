"""Tests connection draining on the worker: a stop waits for the manager's confirmation, up to a timeout."""

import asyncio

import pytest

from common.protocol import wire
from worker.agent import draining
from worker.agent.draining import ConnectionDrainer


class FakeManager:
    def __init__(self) -> None:
        self.asked: list[int] = []

    async def take(self, message: wire.Message) -> None:
        assert isinstance(message, wire.Drain)
        self.asked.append(message.id)


async def already_synced() -> None:
    """Stand in for a node that has applied all updates and sent all statuses."""


async def settle() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


async def test_stop_waits_for_the_managers_drain_confirmation() -> None:
    manager, made = FakeManager(), ConnectionDrainer(already_synced, already_synced)
    made.begin_session(manager.take)
    stops = [asyncio.create_task(made.wait_drained()) for _ in range(3)]
    await settle()
    assert (manager.asked, [stop.done() for stop in stops]) == ([1], [False] * 3)
    made.receive(wire.Drained(id=1))
    await settle()
    assert manager.asked == [1, 2], "stops that arrive after the first request must share the second"
    made.receive(wire.Drained(id=2))
    await asyncio.gather(*stops)


async def test_drain_request_is_resent_on_the_next_session() -> None:
    manager, other, made = FakeManager(), FakeManager(), ConnectionDrainer(already_synced, already_synced)
    made.begin_session(manager.take)
    stop = asyncio.create_task(made.wait_drained())
    await settle()
    made.end_session()
    await settle()
    assert not stop.done()
    made.begin_session(other.take)
    await settle()
    assert other.asked == [2]
    made.receive(wire.Drained(id=1))
    await settle()
    assert not stop.done(), "a response to the first request must not complete the second"
    made.receive(wire.Drained(id=2))
    await stop


async def test_stop_proceeds_after_a_timeout_or_outside_a_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(draining, "DRAIN_TIMEOUT", 0.01)
    made = ConnectionDrainer(already_synced, already_synced)
    await made.wait_drained()
    monkeypatch.setattr(draining, "DRAIN_TIMEOUT", 1000.0)
    await made.wait_drained()
    made.leave_cluster()
    await made.wait_drained()
