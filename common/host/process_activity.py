"""Tells whether a child process is working, from its counters in /proc."""

from __future__ import annotations

import os
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from common.aio.duties import watch_progress

_USER_TIME_FIELD, _SYSTEM_TIME_FIELD = 11, 12  # of /proc/PID/stat, counted from the field after the name


def read_transferred_bytes(pid: int) -> int:
    """Return the bytes that the process has read from and written to files, pipes and sockets, or 0 if that is unknown."""
    return _sum_io_counters(pid, "rchar", "wchar")


def read_written_bytes(pid: int) -> int:
    """Return the written part of `read_transferred_bytes`."""
    return _sum_io_counters(pid, "wchar")


def _sum_io_counters(pid: int, *names: str) -> int:
    try:
        counters = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    except OSError:
        return 0
    return sum(int(counters[name]) for name in names)


def list_children(name: str) -> list[int]:
    """Return the PIDs of the children of the main thread that run this program, or none if the kernel does not list them."""
    pids = []
    with suppress(OSError):
        for pid in Path(f"/proc/self/task/{os.getpid()}/children").read_text().split():
            with suppress(OSError):  # the process may have exited
                if Path(f"/proc/{pid}/comm").read_bytes().strip() == name.encode():
                    pids.append(int(pid))
    return pids


def read_process_cpu_time(pid: int) -> int:
    """Return the CPU time of all threads in nanoseconds, or 0 if the process has exited."""
    return _read_cpu_ticks(pid) * 1_000_000_000 // os.sysconf("SC_CLK_TCK")


def _read_cpu_ticks(pid: int) -> int:
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return 0
    return int(fields[_USER_TIME_FIELD]) + int(fields[_SYSTEM_TIME_FIELD])


def watch_process_activity(pid: int) -> AbstractContextManager[None]:
    """Count any CPU time or I/O of the process as progress of the current duty. This suits programs that have no timers."""
    previous = (0, 0)

    def has_worked() -> bool:
        nonlocal previous
        current = (_read_cpu_ticks(pid), read_transferred_bytes(pid))
        has_changed = current != previous
        previous = current
        return has_changed

    return watch_progress(has_worked)
