"""Tests how the event loop's time is shared among anonymous clients, in virtual time."""

import asyncio
import sys
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

import pytest

from common.api.anonymous_budget import LOOP_SHARE, MAX_CREDIT, AnonymousBudget, AnonymousConnections
from tests.harness.virtual_time import VirtualTimeLoop

STEP_COST = 0.002  # seconds


class Flood:
    """Submits steps that occupy the loop, and records whose steps ran."""

    def __init__(self) -> None:
        self.budget = AnonymousBudget()
        self.ran: list[str] = []

    def submit(self, source: str, *, is_new_connection: bool = True) -> asyncio.Event:
        loop = asyncio.get_running_loop()
        done = asyncio.Event()

        def step() -> None:
            assert isinstance(loop, VirtualTimeLoop)
            loop.now += STEP_COST
            self.budget.charge(STEP_COST)
            self.ran.append(source)
            done.set()

        self.budget.submit(source, step, is_new_connection=is_new_connection)
        return done

    async def count_steps_before(self, source: str, *, is_new_connection: bool = True) -> int:
        start = len(self.ran)
        await self.submit(source, is_new_connection=is_new_connection).wait()
        return self.ran.index(source, start) - start


def run(scenario: Callable[[Flood], Coroutine[Any, Any, None]]) -> None:
    with asyncio.Runner(loop_factory=lambda: VirtualTimeLoop(lambda: 0.0)) as runner:
        runner.run(scenario(Flood()))


def test_flood_gets_its_share_and_barely_delays_a_heartbeat() -> None:
    async def scenario(flood: Flood) -> None:
        loop = asyncio.get_running_loop()
        for number in range(5000):
            flood.submit(f"source{number % 50}")

        while loop.time() < 10:
            due = loop.time() + 0.1
            await asyncio.sleep(0.1)
            assert loop.time() - due <= MAX_CREDIT + STEP_COST
        assert len(flood.ran) * STEP_COST / loop.time() == pytest.approx(LOOP_SHARE, rel=0.05)

    run(scenario)


def test_flood_from_one_source_delays_another_by_one_step() -> None:
    async def scenario(flood: Flood) -> None:
        for _ in range(1000):
            flood.submit("scanner")
        assert await flood.count_steps_before("visitor") <= 1

    run(scenario)


def test_flood_from_many_sources_does_not_hold_up_a_known_source_or_an_open_connection() -> None:
    async def scenario(flood: Flood) -> None:
        flood.budget.record_authentication("node", refund=0.0)
        for number in range(1000):
            flood.submit(f"source{number}")
        assert await flood.count_steps_before("node") <= 1
        assert await flood.count_steps_before("visitor", is_new_connection=False) <= 1

    run(scenario)


def test_clients_that_authenticate_never_wait() -> None:
    async def scenario(flood: Flood) -> None:
        for number in range(1000):
            assert flood.submit(f"node{number}").is_set()
            flood.budget.record_authentication(f"node{number}", refund=STEP_COST)

    run(scenario)


def count_calls_in_an_eviction(limit: int) -> int:
    aborted: list[int] = []
    connections = AnonymousConnections(limit)
    for number in range(limit):
        connections.add(f"node{number}", partial(aborted.append, number))

    calls: list[object] = []
    sys.setprofile(lambda *event: calls.append(event))
    try:
        connections.add("newest", partial(aborted.append, limit))
    finally:
        sys.setprofile(None)
    assert aborted == [0]
    return len(calls)


def test_eviction_takes_the_same_work_for_any_number_of_sources() -> None:
    assert count_calls_in_an_eviction(4096) < 2 * count_calls_in_an_eviction(4)
