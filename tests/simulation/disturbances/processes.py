"""Runs several simulated processes on one event loop in virtual time. Each of them can be stalled or killed at any `await`.

The loop has no I/O, which makes it several times faster than that of tests/harness/virtual_time.py.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar, copy_context
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import count
from typing import Any, TypeVar

from common.errors import ShoalError

T = TypeVar("T")

BOOT_TIME = datetime(2026, 1, 1, tzinfo=UTC)
UPTIME_AT_START = 1000.0  # seconds
TIMER_LATENCY = 1e-5  # seconds; a timer is never early, even after rounding to microseconds
SHORT_POLLS = (0.24, 0.31)  # seconds; the intervals of heartbeats and of the checks on them
MAX_CALLBACKS_PER_INSTANT = 100_000

_PROCESS: ContextVar[Process | None] = ContextVar("process", default=None)


@lru_cache(maxsize=1)
def _to_wall_time(uptime: float) -> datetime:
    return BOOT_TIME + timedelta(seconds=uptime)


class _Handle:
    __slots__ = ("args", "callback", "context", "is_canceled")

    def __init__(self, callback: Callable[..., object], args: tuple[Any, ...], context: Context | None) -> None:
        self.callback = callback
        self.args = args
        self.context = copy_context() if context is None else context
        self.is_canceled = False

    def cancel(self) -> None:
        self.is_canceled = True


class ProcessLoop(asyncio.AbstractEventLoop):
    """Holds back the callbacks of stalled processes.

    A `poll_interval` stretches SHORT_POLLS, which take most of the time. Large clusters also send one heartbeat per second.
    """

    def __init__(self, poll_interval: float = 0.0) -> None:
        self.now = UPTIME_AT_START
        self._poll_interval = poll_interval
        self._ready: deque[_Handle] = deque()
        self._held: list[_Handle] = []
        self._timers: list[tuple[float, int, _Handle]] = []
        self._sequence = count()
        self._error: BaseException | None = None
        self._is_closing = False

    def time(self) -> float:
        return self.now

    def wall_time(self) -> datetime:
        return _to_wall_time(self.now)

    @contextmanager
    def exact_timing(self) -> Iterator[None]:
        poll_interval = self._poll_interval
        self._poll_interval = 0.0
        try:
            yield
        finally:
            self._poll_interval = poll_interval

    def call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> Any:
        handle = _Handle(callback, args, context)
        self._ready.append(handle)
        return handle

    def call_later(self, delay: float, callback: Any, *args: Any, context: Context | None = None) -> Any:
        return self.call_at(self.now + delay, callback, *args, context=context)

    def call_at(self, when: float, callback: Any, *args: Any, context: Context | None = None) -> Any:
        handle = _Handle(callback, args, context)
        if self._poll_interval and SHORT_POLLS[0] < when - self.now < SHORT_POLLS[1]:
            when = self.now + self._poll_interval
        heapq.heappush(self._timers, (when + TIMER_LATENCY, next(self._sequence), handle))
        return handle

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        return asyncio.Task(coro, loop=self, **options)

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> asyncio.Future[Any]:
        """Treat all work in threads as disk I/O."""
        process = _PROCESS.get()
        assert process is not None

        async def run_when_disk_responds() -> Any:
            await process.disk_responds.wait()
            return func(*args)

        return self.create_task(run_when_disk_responds())

    def get_debug(self) -> bool:
        return False

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        self.fail(context.get("exception") or AssertionError(context["message"]))

    def fail(self, error: BaseException) -> None:
        """End the run with the first error."""
        self._error = self._error or error

    def run(self, main: Coroutine[Any, Any, None]) -> None:
        """Run until `main` has finished or `fail` is called, and then cancel all tasks."""
        asyncio.events._set_running_loop(self)
        try:
            task = self.create_task(main)
            while not task.done() and self._error is None:
                self._run_instant()
            error = self._error or task.exception()
        finally:
            self._cancel_tasks()
            asyncio.events._set_running_loop(None)
        if error is not None:
            raise error

    def _run_instant(self) -> None:
        ready = self._ready
        if not ready:
            when, _, handle = heapq.heappop(self._timers)
            self.now = max(self.now, when)
            ready.append(handle)

        for _ in range(MAX_CALLBACKS_PER_INSTANT):
            if not ready:
                return
            handle = ready.popleft()
            if handle.is_canceled:
                continue
            process = handle.context.get(_PROCESS)
            if process is not None and process.is_stalled and not self._is_closing:
                self._held.append(handle)
            else:
                handle.context.run(handle.callback, *handle.args)
        raise AssertionError("busy loop: the event loop never became idle")

    def retry_held_callbacks(self) -> None:
        self._ready.extend(self._held)
        self._held.clear()

    def _cancel_tasks(self) -> None:
        self._is_closing = True
        self.retry_held_callbacks()
        while tasks := asyncio.all_tasks(self):
            for task in tasks:
                task.cancel()
            self.call_soon(lambda: None)  # keeps the time from advancing
            self._run_instant()


class Process:
    """Owns tasks, and all tasks that they create. An error in one of them ends the run."""

    def __init__(self, loop: ProcessLoop, host: str, disk_responds: asyncio.Event) -> None:
        self.host = host
        self.disk_responds = disk_responds
        self.is_alive = True
        self.is_stalled = False
        self._loop = loop
        self._tasks: list[asyncio.Task[None]] = []

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        context = Context()
        context.run(_PROCESS.set, self)
        task = self._loop.create_task(work, context=context)
        self._tasks.append(task)
        task.add_done_callback(self._on_task_done)
        return task

    async def call(self, handle: Callable[[], Awaitable[T]]) -> T:
        """Handle another process's request, which continues even if that one gives up. It hangs if this one is killed."""
        response: asyncio.Future[T] = self._loop.create_future()

        async def respond() -> None:
            try:
                result = await handle()
            except ShoalError as error:
                if not response.done():
                    response.set_exception(error)
            else:
                if not response.done():
                    response.set_result(result)

        self.spawn(respond())
        return await response

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.remove(task)
        if not task.cancelled() and (error := task.exception()):
            self._loop.fail(error)

    def stall(self) -> None:
        self.is_stalled = True

    def resume(self) -> None:
        self.is_stalled = False
        self._loop.retry_held_callbacks()

    def kill(self) -> None:
        self.is_alive = False
        for task in self._tasks:
            task.cancel()
