"""Tests attaching to a container before it starts."""

from typing import Any, cast

import pytest

from common.errors import Conflict
from worker.engine.container import waiters as signals
from worker.runtime.conmon import ConmonRuntime


class FakeStreams:
    closed = False

    def close(self) -> None:
        self.closed = True


class AttachOnlyRuntime:
    """Fakes a runtime that supports only `attach`. The future `to_cancel` is canceled during the call."""

    def __init__(self, leaves: Any = None) -> None:
        self.streams: list[FakeStreams] = []
        self._to_cancel = leaves

    async def attach(self, id: str) -> FakeStreams:
        self.streams.append(FakeStreams())
        if self._to_cancel is not None:
            self._to_cancel.cancel()
        return self.streams[-1]


async def test_each_waiter_is_connected_once() -> None:
    waiters, runtime = signals.AttachWaiters(), AttachOnlyRuntime()
    first, second = waiters.next_occurrence(), waiters.next_occurrence()
    await waiters.attach_all(cast(ConmonRuntime, runtime), "c")
    await waiters.attach_all(cast(ConmonRuntime, runtime), "c")
    assert [first.result(), second.result()] == runtime.streams


async def test_canceled_waiter_is_not_connected() -> None:
    waiters, runtime = signals.AttachWaiters(), AttachOnlyRuntime()
    waiters.next_occurrence().cancel()
    await waiters.attach_all(cast(ConmonRuntime, runtime), "c")
    assert runtime.streams == []


async def test_streams_are_closed_if_waiter_cancels_during_attach() -> None:
    waiters = signals.AttachWaiters()
    runtime = AttachOnlyRuntime(waiters.next_occurrence())
    await waiters.attach_all(cast(ConmonRuntime, runtime), "c")
    assert [streams.closed for streams in runtime.streams] == [True]


async def test_start_failure_is_raised_to_waiters() -> None:
    waiters = signals.AttachWaiters()
    future = waiters.next_occurrence()
    waiters.fail(Conflict("no"))
    with pytest.raises(Conflict, match="no"):
        future.result()
