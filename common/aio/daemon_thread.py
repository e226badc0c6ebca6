"""Runs blocking calls that may never return, without delaying process exit."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from threading import Thread
from typing import TypeVar

T = TypeVar("T")


def run_in_daemon_thread(work: Callable[[], T], name: str) -> Future[T]:
    """Run `work` in a new daemon thread and return its future. The future cannot be canceled, so waiters do not affect each other."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001 (passed on through the future)
            future.set_exception(error)

    Thread(target=run, name=name, daemon=True).start()
    return future
