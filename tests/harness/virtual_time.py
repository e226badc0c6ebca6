"""Provides an event loop with virtual time, which also detects busy loops and code that never yields."""

import asyncio
import selectors
import signal
from collections.abc import Callable, Coroutine
from typing import Any

MAX_CPU_SECONDS = 5.0  # per loop iteration; normal ones need under a tenth of this
MAX_BUSY_ITERATIONS = 5_000  # consecutive iterations without sleeping
THREAD_POLL_INTERVAL = 0.05  # real seconds


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """Advances the clock to the next timer whenever it is idle. Works only in the main thread.

    Each clock read calls `late`, which returns how many seconds of simulated stall to add.
    """

    def __init__(self, late: Callable[[], float]) -> None:
        super().__init__(_VirtualTimeSelector(self._start_iteration))
        self.now = 0.0
        self._stall = late
        self._busy_iterations = 0
        self._threads = 0
        self._previous_handler = signal.signal(signal.SIGPROF, _fail_on_blocked_loop)

    def time(self) -> float:
        self.now += self._stall()
        return self.now

    def run_in_executor(self, executor: Any, work: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        self._threads += 1
        future = super().run_in_executor(executor, work, *args)
        future.add_done_callback(self._on_thread_done)
        return future

    def _on_thread_done(self, _: object) -> None:
        self._threads -= 1

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        """Wait for the threads without the timeout that Python 3.12 added, which would expire immediately in virtual time."""
        await super().shutdown_default_executor()

    def close(self) -> None:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, self._previous_handler)
        super().close()

    def _start_iteration(self, timeout: float) -> float:
        """Start a loop iteration and return how long the selector should wait in real time."""
        signal.setitimer(signal.ITIMER_PROF, MAX_CPU_SECONDS)
        self._busy_iterations = 0 if timeout else self._busy_iterations + 1
        assert self._busy_iterations < MAX_BUSY_ITERATIONS, "busy loop: the event loop never became idle"
        if self._threads or not timeout:
            return min(timeout, THREAD_POLL_INTERVAL)
        self.now += timeout
        return 0.0


class _VirtualTimeSelector(selectors.EpollSelector):
    def __init__(self, leap: Callable[[float], float]) -> None:
        super().__init__()
        self._start_iteration = leap

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        events = super().select(0)
        wait = self._start_iteration(0.0 if events or timeout is None else max(timeout, 0.0))
        return events or super().select(None if timeout is None else wait)


def _fail_on_blocked_loop(*_: object) -> None:
    raise AssertionError("a task blocked the event loop without yielding")


def run(work: Callable[[VirtualTimeLoop], Coroutine[Any, Any, None]], late: Callable[[], float] = lambda: 0.0) -> None:
    """Run `work` in virtual time, passing it the event loop."""
    loop = VirtualTimeLoop(late)
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(work(loop))
