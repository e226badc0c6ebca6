"""Tests the supervision of one attempt. tests/simulation/duties tests it with each duty's loop."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress

import pytest

from common.aio import duties
from common.aio.duties import (
    CHECK_INTERVAL,
    DutyStalled,
    attempt_duty,
    defer_cancellation,
    report_progress,
    start_duty_ledger,
    watch_progress,
)
from common.host.process_activity import watch_process_activity
from common.model import EPOCH
from common.model.duty import HOUR, MINUTE, Duty
from manager.controllers.certificates.account import call_blocking
from tests.harness.virtual_time import VirtualTimeLoop, run
from tests.harness.wait import eventually

DUTY = Duty.GIT_POLL


async def fail(message: str) -> None:
    with suppress(OSError):
        async with attempt_duty(DUTY):
            raise OSError(message)


def test_duty_is_overdue_once_it_has_failed_for_a_while() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        ledger = start_duty_ledger()
        async with attempt_duty(DUTY):
            pass
        await fail("first")
        await asyncio.sleep(DUTY.value.overdue_after - 1)
        await fail("second")
        assert not ledger.changed.is_set()

        await asyncio.sleep(2)
        await fail("cannot reach https://ci:hush@git.example")
        [overdue] = ledger.list_overdue()
        assert "git.example" in overdue.cause
        assert "hush" not in overdue.cause
        assert overdue.last_success_at != EPOCH

        ledger.changed.clear()
        await fail("a cause that differs every time")
        assert not ledger.changed.is_set()
        async with attempt_duty(DUTY):
            pass
        assert (ledger.list_overdue(), ledger.changed.is_set()) == ([], True)

    run(scenario)


def test_limit_doubles_until_silent_work_can_finish() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        start_duty_ledger()
        for minutes in (15, 30):
            with pytest.raises(DutyStalled, match=f"the Git poll made no progress for {minutes} minutes"):
                async with attempt_duty(DUTY):
                    await asyncio.sleep(50 * MINUTE)
        async with attempt_duty(DUTY):
            await asyncio.sleep(50 * MINUTE)

    run(scenario)


def test_protected_step_is_reported_but_not_canceled() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        ledger = start_duty_ledger()
        async with attempt_duty(DUTY):
            with defer_cancellation("its hook is still running"):
                await asyncio.sleep(5 * HOUR)
            assert [each.cause for each in ledger.list_overdue()] == ["its hook is still running"]
            await asyncio.sleep(10 * MINUTE)  # the limit starts again
            assert ledger.list_overdue() == []

    run(scenario)


def test_probe_keeps_an_attempt_alive_only_while_it_sees_progress() -> None:
    async def scenario(loop: VirtualTimeLoop) -> None:
        async def work_for_an_hour() -> None:
            async with attempt_duty(DUTY):
                with watch_progress(lambda: loop.time() <= HOUR):
                    await asyncio.Future()

        with pytest.raises(DutyStalled):
            await work_for_an_hour()
        assert loop.time() == pytest.approx(HOUR + DUTY.value.stall_limit, abs=CHECK_INTERVAL)

    run(scenario)


def test_suspended_host_cancels_nothing() -> None:
    async def scenario(loop: VirtualTimeLoop) -> None:
        ledger = start_duty_ledger()
        async with attempt_duty(DUTY):
            loop.now += 10 * HOUR
            await asyncio.sleep(MINUTE)
            report_progress()
        assert ledger.last_success(DUTY) != EPOCH

    run(scenario)


def test_timeouts_and_cancellations_of_the_caller_are_not_stalls() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        with pytest.raises(TimeoutError):
            async with attempt_duty(DUTY), asyncio.timeout(1):
                await asyncio.Future()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1), attempt_duty(DUTY):
                await asyncio.Future()

    run(scenario)


@pytest.fixture
def short_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(duties, "CHECK_INTERVAL", 0.01)
    monkeypatch.setattr(duties.DutyLedger, "stall_limit", lambda *_: 0.05)


@pytest.mark.usefixtures("short_limit")
@pytest.mark.parametrize("run_in_thread", [asyncio.to_thread, call_blocking])
async def test_canceled_attempt_ends_only_after_its_thread(run_in_thread: Callable[..., Awaitable[bool]]) -> None:
    start_duty_ledger()
    release = threading.Event()
    canceled = asyncio.Event()

    async def attempt() -> None:
        async with attempt_duty(DUTY):
            try:
                await run_in_thread(release.wait)
            finally:
                canceled.set()

    task = asyncio.create_task(attempt())
    try:
        await canceled.wait()
        for _ in range(10):
            await asyncio.sleep(0)
        assert not task.done()
    finally:
        release.set()
    with pytest.raises(DutyStalled):
        await task


async def test_process_activity_counts_only_while_the_process_works(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("common.host.process_activity.watch_progress", lambda probe: probe)
    process = await asyncio.create_subprocess_exec("cat", stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE)
    has_worked = watch_process_activity(process.pid)
    await eventually(lambda: not has_worked())

    process.stdin.write(b"line\n")
    await process.stdout.readline()
    assert has_worked()
    process.stdin.close()
    await process.communicate()
