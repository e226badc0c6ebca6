"""Debounced: a change after a quiet time is told at once, those of a burst together."""

import asyncio

import pytest

from manager.dispatcher.debounce import GAP, LONGEST, RATE, SERIES, SHORTEST, Debounce, pause
from tests.harness import clockwork


def test_the_more_messages_the_longer_the_next_round_waits() -> None:
    assert pause(1) == SHORTEST
    assert pause(RATE // 2) == 0.5
    assert pause(RATE * 100) == LONGEST


async def test_who_asks_twice_gets_one_turn_and_who_asks_meanwhile_the_next() -> None:
    debounce, turns = Debounce(), list[str]()
    second = asyncio.Event()

    def one() -> None:
        turns.append("one")
        debounce.ask(two)

    def two() -> None:
        turns.append("two")
        second.set()

    running = asyncio.create_task(debounce.run())
    debounce.ask(one)
    debounce.ask(one)
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert turns == ["one"]
    async with asyncio.timeout(5):
        await second.wait()
    assert turns == ["one", "two"]
    running.cancel()


@pytest.mark.parametrize(("changes", "rounds"), [(1, 1), (20, 1), (int(1.5 * SERIES / (GAP / 2)), 2)])
def test_a_series_is_told_at_its_end_and_a_long_one_in_between(changes: int, rounds: int) -> None:
    async def work(loop: clockwork.Clockwork) -> None:
        debounce, told = Debounce(), list[float]()
        running = asyncio.create_task(debounce.run())

        def turn() -> None:
            told.append(loop.time())

        for _ in range(changes):
            debounce.ask(turn)
            debounce.more_may_follow()
            last = loop.time()
            await asyncio.sleep(GAP / 2)
        await asyncio.sleep(SERIES)
        running.cancel()
        assert len(told) == rounds
        assert told[-1] - last == pytest.approx(GAP, abs=GAP / 4)

    clockwork.run(work)
