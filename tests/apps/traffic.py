"""Sends requests at a steady rate, whether or not earlier ones have finished, and never retries them."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from threading import Event

from tests.apps.visitors import HELD_REQUEST_TIMEOUT, REQUEST_ERRORS

REQUESTS_PER_SECOND = 5


@dataclass
class Traffic:
    failures: list[str] = field(default_factory=list)
    success_times: list[float] = field(default_factory=list)
    durations: list[float] = field(default_factory=list)  # of the successful requests, in seconds

    @property
    def longest_pause(self) -> float:
        return max((after - before for before, after in pairwise(sorted(self.success_times))), default=0)

    def __str__(self) -> str:
        total = len(self.failures) + len(self.success_times)
        return f"{len(self.failures)} of {total} requests failed, longest pause {self.longest_pause:.1f} s"


@contextmanager
def send_traffic(request: Callable[[], object]) -> Iterator[Traffic]:
    """Call `request` until the block ends, and then wait for the pending calls."""
    traffic = Traffic()
    is_over = Event()
    calls = []

    def record_request() -> None:
        started_at = time.monotonic()
        try:
            request()
        except REQUEST_ERRORS as error:
            traffic.failures.append(f"{time.strftime('%T')} {error!r:.80}")
        else:
            traffic.success_times.append(time.monotonic())
            traffic.durations.append(time.monotonic() - started_at)

    def submit_requests() -> None:
        while not is_over.wait(1 / REQUESTS_PER_SECOND):
            calls.append(pool.submit(record_request))

    with ThreadPoolExecutor(REQUESTS_PER_SECOND * HELD_REQUEST_TIMEOUT) as pool:
        submitter = pool.submit(submit_requests)
        try:
            yield traffic
        finally:
            is_over.set()
            submitter.result()
    for call in calls:
        call.result()
