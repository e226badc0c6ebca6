"""Waits until descriptors are readable or writable, on every platform."""

from __future__ import annotations

import select
import sys

_MAX_SELECT_WAIT = 0.5  # seconds; on Windows, Ctrl-C does not interrupt select


def wait_until_ready(readers: list[int], writers: list[int]) -> tuple[list[int], list[int]]:
    """Return the readers and writers that would not block, which includes closed ones.

    Both lists can be empty. Windows accepts only sockets.
    """
    if sys.platform != "linux":  # Windows has no poll, and macOS cannot poll terminals
        return select.select(readers, writers, [], _MAX_SELECT_WAIT)[:2]
    poll = select.poll()  # select is limited to descriptors below 1024, which port-forward can exceed
    for fd in {*readers, *writers}:
        poll.register(fd, (select.POLLIN if fd in readers else 0) | (select.POLLOUT if fd in writers else 0))
    events = dict(poll.poll())
    return (
        [fd for fd in readers if events.get(fd, 0) & ~select.POLLOUT],
        [fd for fd in writers if events.get(fd, 0) & ~select.POLLIN],
    )
