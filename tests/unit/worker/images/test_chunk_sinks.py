"""Tests the order, backpressure and errors of sinks that run in a thread."""

import errno
import itertools
import threading

import pytest

from worker.images.chunk_sinks import Chunk, run_in_background


def fail_with_full_disk(_: Chunk) -> None:
    raise OSError(errno.ENOSPC, "full")


def test_slow_sink_gets_every_chunk_in_order_and_limits_the_producer() -> None:
    chunks = [b"%d" % number for number in range(1000)]
    received: list[Chunk] = []
    backlogs = []

    with run_in_background(received.append) as submit:
        for count, chunk in enumerate(chunks, 1):
            submit(chunk)
            backlogs.append(count - len(received))

    assert received == chunks
    assert max(backlogs) <= 5


def test_error_for_the_last_chunk_is_raised_at_the_end() -> None:
    with pytest.raises(OSError, match="full"), run_in_background(fail_with_full_disk) as submit:
        submit(b"last")


def test_error_stops_an_endless_producer() -> None:
    def produce() -> None:
        with run_in_background(fail_with_full_disk) as submit:
            for chunk in itertools.repeat(b"x"):
                submit(chunk)

    with pytest.raises(OSError, match="full"):
        produce()


def test_error_of_the_producer_wins_and_ends_the_thread() -> None:
    threads = set(threading.enumerate())

    def produce() -> None:
        with run_in_background(fail_with_full_disk) as submit:
            submit(b"x")
            raise ValueError("corrupt")

    with pytest.raises(ValueError, match="corrupt"):
        produce()
    assert set(threading.enumerate()) <= threads
