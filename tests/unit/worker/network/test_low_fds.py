"""Tests opening nftables contexts in a process whose file descriptors exceed the limit of select()."""

import os
import resource
import socket
from collections.abc import Iterator

import pytest

from worker.network.kernel.low_fds import FD_SETSIZE, LowFdPool


@pytest.fixture
def numbers() -> Iterator[LowFdPool]:
    """Yield a reserve of two low descriptors, with every other descriptor below the limit in use."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < FD_SETSIZE + 100:
        pytest.skip("the hard limit on open files is too low")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, FD_SETSIZE + 100), hard))
    made, opened = LowFdPool(2), []
    while not opened or opened[-1] < FD_SETSIZE:
        opened.append(os.open(os.devnull, os.O_RDONLY))
    yield made
    made.close()
    for number in opened:
        os.close(number)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def open_netfilter_socket() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 12)


def test_context_gets_a_low_fd_however_many_files_are_open(numbers: LowFdPool) -> None:
    for _ in range(5):
        made = [numbers.open(open_netfilter_socket, socket.socket.close) for _ in range(2)]
        assert all(one.fileno() == number < FD_SETSIZE for one, number in made)
        with pytest.raises(OSError, match="no free file descriptor below 1024"):
            numbers.open(open_netfilter_socket, socket.socket.close)
        for one, number in made:
            numbers.release(number, one.close)


def test_open_gets_a_low_fd_when_another_thread_takes_the_freed_one(numbers: LowFdPool) -> None:
    taken: list[int] = []

    def open_after_race() -> socket.socket:
        if not taken:
            taken.append(os.open(os.devnull, os.O_RDONLY))
        return open_netfilter_socket()

    with numbers.open(open_after_race, socket.socket.close)[0] as made:
        assert made.fileno() < FD_SETSIZE
    os.close(taken[0])
