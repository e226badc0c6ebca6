"""Tests waiting for an event with a timeout."""

import asyncio
import time

import pytest

import common.aio.timeouts
from common.aio.timeouts import wait_event, wait_wall_clock


async def test_wait_returns_whether_event_was_set_in_time() -> None:
    event = asyncio.Event()
    assert not await wait_event(0, event)
    asyncio.get_running_loop().call_soon(event.set)
    assert await wait_event(None, event)


async def test_event_set_at_the_deadline_is_not_lost() -> None:
    event = asyncio.Event()
    asyncio.get_running_loop().call_later(0.001, event.set)
    waiting = asyncio.ensure_future(wait_event(0.001, event))
    await asyncio.sleep(0)  # let the wait start
    time.sleep(0.01)  # noqa: ASYNC251 - both are due in one turn of the loop
    assert await waiting


async def test_long_wait_returns_early_to_recheck_the_wall_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(common.aio.timeouts, "CLOCK_POLL_INTERVAL", 0.001)
    async with asyncio.timeout(60):
        await wait_wall_clock(45 * 86400, asyncio.Event())


async def test_wait_always_yields_to_the_event_loop() -> None:
    """The wait yields even if the event is already set."""
    event = asyncio.Event()
    event.set()
    asyncio.get_running_loop().call_soon((others := asyncio.Event()).set)
    await wait_event(None, event)
    assert others.is_set()
