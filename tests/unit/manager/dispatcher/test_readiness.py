"""A manager is not ready if its store does not respond, but stays ready if it is only busy."""

import asyncio
import time
from types import SimpleNamespace
from typing import Any

import pytest

from manager.dispatcher import readiness
from manager.dispatcher.readiness import ManagerReadiness
from tests.harness.wait import eventually


@pytest.fixture(autouse=True)
def short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readiness, "PROBE_INTERVAL", 0.02)
    monkeypatch.setattr(readiness, "FAILURE_TOLERANCE", 0.03)


async def test_unresponsive_store_is_detected() -> None:
    async def barrier() -> None:
        await asyncio.get_running_loop().create_future()

    store: Any = SimpleNamespace(barrier=barrier, is_leader=lambda: False)
    monitor = ManagerReadiness(store, time.monotonic)
    watching = asyncio.ensure_future(monitor.run())
    await eventually(lambda: "lost contact with the quorum" in monitor.unready_reason)
    watching.cancel()


async def test_busy_event_loop_does_not_fail_readiness() -> None:
    """Each event loop iteration takes longer than the store timeout, and the response needs several iterations."""
    responses = 0

    async def barrier() -> None:
        nonlocal responses
        for _ in range(5):
            await asyncio.sleep(0)
        responses += 1

    def block() -> None:
        time.sleep(0.03)

    async def keep_loop_busy() -> None:
        while responses < 3:
            block()
            await asyncio.sleep(0)

    store: Any = SimpleNamespace(barrier=barrier, is_leader=lambda: False)
    monitor = ManagerReadiness(store, time.monotonic)
    watching, working = asyncio.ensure_future(monitor.run()), asyncio.ensure_future(keep_loop_busy())
    reasons = set()
    while not working.done():
        reasons.add(monitor.unready_reason)
        await asyncio.sleep(0)
    watching.cancel()
    assert reasons == {""}
