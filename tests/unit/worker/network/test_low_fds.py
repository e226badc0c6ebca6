"""Tests opening nftables contexts in a process whose file descriptors exceed the limit of select()."""

import os
import resource
import socket
from collections.abc import Iterator

import pytest

from worker.network.kernel.low_fds import FD_SETSIZE, LowFdPool


@pytest.fixture
def fd_pool() -> Iterator[LowFdPool]:
    """Yield a reserve of two low descriptors, with every other descriptor below the limit in use."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < FD_SETSIZE + 100:
        pytest.skip("the hard limit on open files is too low")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, FD_SETSIZE + 100), hard))
    pool, filler_fds = LowFdPool(2), []
    while not filler_fds or filler_fds[-1] < FD_SETSIZE:
        filler_fds.append(os.open(os.devnull, os.O_RDONLY))
    yield pool
    pool.close()
    for fd in filler_fds:
        os.close(fd)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def open_netfilter_socket() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 12)


def test_context_gets_a_low_fd_however_many_files_are_open(fd_pool: LowFdPool) -> None:
    for _ in range(5):
        sockets = [fd_pool.open_with_low_fd(open_netfilter_socket, socket.socket.close) for _ in range(2)]
        assert all(sock.fileno() == fd < FD_SETSIZE for sock, fd in sockets)
        with pytest.raises(OSError, match="no free file descriptor below 1024"):
            fd_pool.open_with_low_fd(open_netfilter_socket, socket.socket.close)
        for sock, fd in sockets:
            fd_pool.release(fd, sock.close)


def test_open_gets_a_low_fd_when_another_thread_takes_the_freed_one(fd_pool: LowFdPool) -> None:
    stolen_fds: list[int] = []

    def open_after_race() -> socket.socket:
        if not stolen_fds:
            stolen_fds.append(os.open(os.devnull, os.O_RDONLY))
        return open_netfilter_socket()

    with fd_pool.open_with_low_fd(open_after_race, socket.socket.close)[0] as sock:
        assert sock.fileno() < FD_SETSIZE
    os.close(stolen_fds[0])
