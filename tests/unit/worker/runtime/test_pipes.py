import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from worker.runtime.pipes import find_stdin_pipe


@contextmanager
def monitor_holding(*fds: int) -> Iterator[int]:
    null = subprocess.DEVNULL
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=null, pass_fds=fds) as monitor:
        assert monitor.stdin is not None
        assert monitor.stdout is not None
        os.write(monitor.stdin.fileno(), b"\n")
        monitor.stdout.readline()  # it has started, so its descriptors no longer change
        yield monitor.pid


@pytest.fixture
def pipes() -> Iterator[list[tuple[int, int]]]:
    opened = [os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC) for _ in range(2)]
    yield opened
    for reader, writer in opened:
        os.close(reader)
        os.close(writer)


def test_signal_pipe_is_not_taken_for_the_input_of_a_terminal(pipes: list[tuple[int, int]]) -> None:
    with monitor_holding(*pipes[0]) as monitor:
        assert find_stdin_pipe(monitor) is None


def test_stdin_pipe_is_found_after_a_signal_pipe(pipes: list[tuple[int, int]]) -> None:
    signals, (_, stdin) = pipes
    with monitor_holding(*signals, stdin) as monitor:
        found = find_stdin_pipe(monitor)
    assert found is not None
    try:
        assert os.path.sameopenfile(found, stdin)
    finally:
        os.close(found)
