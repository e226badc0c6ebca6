"""nftables contexts in a process that has more files open than select() can count."""

import os
import resource
import socket
from collections.abc import Iterator

import pytest

from worker.network.kernel.low_numbers import LIMIT, LowNumbers


@pytest.fixture
def numbers() -> Iterator[LowNumbers]:
    """With no free number below the limit but those that it keeps."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < LIMIT + 100:
        pytest.skip("this machine does not allow so many open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, LIMIT + 100), hard))
    made, opened = LowNumbers(2), []
    while not opened or opened[-1] < LIMIT:
        opened.append(os.open(os.devnull, os.O_RDONLY))
    yield made
    made.close()
    for number in opened:
        os.close(number)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def netfilter() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 12)


def test_a_context_has_a_low_number_however_many_files_are_open(numbers: LowNumbers) -> None:
    for _ in range(5):
        made = [numbers.open(netfilter, socket.socket.close) for _ in range(2)]
        assert all(one.fileno() == number < LIMIT for one, number in made)
        with pytest.raises(OSError, match="no file number below 1024 is free"):
            numbers.open(netfilter, socket.socket.close)
        for one, number in made:
            numbers.give_back(number, one.close)


def test_another_thread_may_be_quicker(numbers: LowNumbers) -> None:
    taken: list[int] = []

    def make() -> socket.socket:
        if not taken:
            taken.append(os.open(os.devnull, os.O_RDONLY))
        return netfilter()

    with numbers.open(make, socket.socket.close)[0] as made:
        assert made.fileno() < LIMIT
    os.close(taken[0])
