"""Tests that the dialer finds a responsive manager without waiting for unresponsive ones."""

import asyncio
from typing import Any

import pytest

from common.errors import Unavailable
from tests.harness import virtual_time
from tests.harness.wait import eventually
from worker.agent.session import dialer
from worker.agent.session.dialer import ManagerDialer, order_managers

LOCAL_MANAGER = "unix:///run/manager.sock"
MANAGERS = [LOCAL_MANAGER, "a:1", "b:1", "c:1"]


class FakeLink:
    def __init__(self, address: str, closed: list[str]) -> None:
        self.address = address
        self._closed = closed

    async def close(self) -> None:
        self._closed.append(self.address)


class FakeManagers:
    """Fake managers. `behavior[address]` is the seconds until the Welcome, or an error to raise immediately."""

    def __init__(self, **behaviour: float | Exception) -> None:
        self.behavior = {LOCAL_MANAGER: Unavailable("no manager here"), **{f"{k}:1": v for k, v in behaviour.items()}}
        self.dialed: list[str] = []
        self.closed: list[str] = []

    async def open(self, address: str, limit: float) -> Any:
        self.dialed.append(address)
        outcome = self.behavior[address]
        if isinstance(outcome, Exception):
            raise outcome
        async with asyncio.timeout(limit):
            await asyncio.sleep(outcome)
        return FakeLink(address, self.closed)

    def dialer(self) -> ManagerDialer:
        return ManagerDialer(lambda: [address for address in MANAGERS if address in self.behavior], self.open)


def test_local_manager_is_tried_first_unless_a_remote_one_was_lost() -> None:
    assert order_managers(MANAGERS, "")[0] == LOCAL_MANAGER
    orders = set()
    for _ in range(100):
        order = order_managers(MANAGERS, "b:1")
        assert order[-2:] == [LOCAL_MANAGER, "b:1"]
        orders.add(tuple(order))
    assert len(orders) == 2
    assert order_managers(MANAGERS, LOCAL_MANAGER)[-1] == LOCAL_MANAGER


async def test_only_the_local_manager_is_dialed_if_it_responds() -> None:
    managers = FakeManagers(a=0.0, b=0.0)
    managers.behavior[LOCAL_MANAGER] = 0.0
    link = await managers.dialer().dial()
    assert (link.address, managers.dialed) == (LOCAL_MANAGER, [LOCAL_MANAGER])


async def test_dial_falls_back_to_a_reachable_manager() -> None:
    managers = FakeManagers(a=0.0, b=ConnectionRefusedError())
    assert (await managers.dialer().dial()).address == "a:1"


def test_hung_manager_does_not_block_dialing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dialer, "STAGGER_DELAY", 0.01)
    managers = FakeManagers(a=3600.0, b=3600.0, c=0.0)
    managers.behavior[LOCAL_MANAGER] = 3600.0

    async def scenario(loop: virtual_time.VirtualTimeLoop) -> None:
        started_at = loop.time()
        assert (await managers.dialer().dial()).address == "c:1"
        assert loop.time() - started_at < 1.0

    virtual_time.run(scenario)
    assert managers.closed == []


def test_slow_manager_is_dialed_once_while_others_are_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dialer, "STAGGER_DELAY", 0.001)
    monkeypatch.setattr(dialer, "RETRY_BACKOFF", (0.001, 0.01))
    managers = FakeManagers(a=0.1, b=ConnectionRefusedError())

    async def scenario(_: virtual_time.VirtualTimeLoop) -> None:
        assert (await managers.dialer().dial()).address == "a:1"

    virtual_time.run(scenario)
    assert managers.dialed.count("a:1") == 1
    assert managers.dialed.count("b:1") > 1


async def test_unresponsive_manager_is_redialed_after_the_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dialer, "HANDSHAKE_TIMEOUT", 0.01)
    monkeypatch.setattr(dialer, "RETRY_BACKOFF", (0.001, 0.01))
    managers = FakeManagers(a=3600.0)
    dialing = asyncio.ensure_future(managers.dialer().dial())
    await eventually(lambda: managers.dialed.count("a:1") >= 3)
    managers.behavior["a:1"] = 0.0
    assert (await dialing).address == "a:1"


async def test_dial_retries_until_a_manager_is_available(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dialer, "RETRY_BACKOFF", (0.001, 0.01))
    managers = FakeManagers(a=ConnectionRefusedError())
    dialing = asyncio.ensure_future(managers.dialer().dial())
    await eventually(lambda: len(managers.dialed) >= 20)
    managers.behavior["a:1"] = 0.0
    assert (await dialing).address == "a:1"


async def test_canceled_dial_leaves_no_tasks_running(monkeypatch: pytest.MonkeyPatch) -> None:
    managers = FakeManagers(a=3600.0)
    dialing = asyncio.ensure_future(managers.dialer().dial())
    await eventually(lambda: "a:1" in managers.dialed)
    dialing.cancel()
    assert isinstance((await asyncio.gather(dialing, return_exceptions=True))[0], asyncio.CancelledError)
    assert [task for task in asyncio.all_tasks() if task is not asyncio.current_task()] == []


async def test_dial_closes_its_connection_if_it_is_cancelled_while_it_stops_other_attempts() -> None:
    closed: list[str] = []

    async def connect(address: str, limit: float) -> Any:
        if address != LOCAL_MANAGER:
            return FakeLink(address, closed)
        try:
            return await asyncio.Event().wait()
        finally:
            dialing.cancel()

    dialing = asyncio.create_task(ManagerDialer(lambda: [LOCAL_MANAGER, "a:1"], connect).dial())
    with pytest.raises(asyncio.CancelledError):
        await dialing
    assert closed == ["a:1"]
