"""Tests that supervised background work restarts after failures."""

import asyncio

import pytest
from structlog.testing import CapturingLogger

from common.aio import supervise
from common.errors import NoSpace


async def test_work_is_restarted_after_system_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervise, "_RETRY_DELAYS", (0.0, 0.0))
    runs = 0

    async def failing_subtask() -> None:
        raise NoSpace("no space left on device")

    async def fail_twice() -> None:
        nonlocal runs
        runs += 1
        if runs == 1:
            raise OSError(28, "No space left on device")
        if runs == 2:
            async with asyncio.TaskGroup() as group:
                group.create_task(failing_subtask())

    await supervise.run_with_restarts("some work", fail_twice)
    assert runs == 3


async def test_work_is_restarted_after_a_bug_whose_traceback_is_logged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervise, "_RETRY_DELAYS", (0.0, 0.0))
    logger = CapturingLogger()
    monkeypatch.setattr(supervise, "log", logger)
    bugs = [bug := KeyError("x")]

    async def fail_once() -> None:
        if bugs:
            raise bugs.pop()

    await supervise.run_with_restarts("some work", fail_once)
    assert logger.calls[0].kwargs == {"exc_info": bug}
    assert logger.calls[1].kwargs["error"] == "internal error (KeyError): see the daemon log"
