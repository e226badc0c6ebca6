"""Tests that supervised background work restarts after system errors."""

import asyncio

import pytest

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

    await supervise.supervise("some work", fail_twice)
    assert runs == 3


async def test_programming_errors_propagate() -> None:
    async def raise_key_error() -> None:
        raise KeyError("x")

    with pytest.raises(KeyError):
        await supervise.supervise("some work", raise_key_error)
