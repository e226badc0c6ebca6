"""Work that blocks, maybe for ever: nobody has to wait for it, nor has the process to stay for it."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from threading import Thread
from typing import TypeVar

T = TypeVar("T")


def run_in_daemon_thread(work: Callable[[], T], name: str) -> Future[T]:
    """What comes of it, in a thread of its own. Who does not wait any more does not cancel it for others."""
    answer: Future[T] = Future()
    answer.set_running_or_notify_cancel()

    def run() -> None:
        try:
            answer.set_result(work())
        except Exception as error:  # noqa: BLE001 (whoever waits gets it)
            answer.set_exception(error)

    Thread(target=run, name=name, daemon=True).start()
    return answer
