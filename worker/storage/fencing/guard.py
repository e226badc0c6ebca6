"""Runs the fencing watchdog, which stops containers whose lease has expired even if the daemon has crashed or hangs.

Usage: `python -m worker.storage.fencing.guard DIRECTORY`. The watchdog sleeps until the next deadline in the deadline file
(worker/storage/fencing/deadline_file.py), then rereads the file in case the lease was renewed. Writing a byte to the `wake` FIFO
triggers an immediate check. It exits when no deadlines remain. It imports only the standard library, to keep its memory use low.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import select
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence

from worker.storage.fencing.deadline_file import FencingDeadline, mark_fenced, read_deadlines

WAKE_FIFO = "wake"
KILL_RECHECK_INTERVAL = 0.05  # seconds between checks that killed processes have exited
_TFD_TIMER_ABSTIME = 1  # flag for timerfd_settime


class FencingWatchdog:
    """Decides which containers to stop or kill.

    `stop` sends the stop signal; `end` kills all processes and returns whether any existed.
    """

    def __init__(self, stop: Callable[[FencingDeadline], None], end: Callable[[FencingDeadline], bool]) -> None:
        self._send_stop_signal = stop
        self._kill_container = end
        self._signaled: dict[str, float] = {}  # lease start for which each cgroup was signaled

    def enforce_deadlines(self, terms: Sequence[tuple[float, FencingDeadline]], now: float) -> float:
        """Enforce the deadlines that have passed. Return the time of the next check, or infinity if none is needed."""
        moments = [float("inf")]
        for since, term in terms:
            if not since:
                continue
            if now >= since + term.end:
                if self._kill_container(term):
                    moments.append(now + KILL_RECHECK_INTERVAL)
                continue
            if now < since + term.stop:
                moments.append(since + term.stop)
                continue
            if self._signaled.get(term.group) != since:
                self._signaled[term.group] = since
                self._send_stop_signal(term)
            moments.append(since + term.end)
        return min(moments)


def send_stop_signal(term: FencingDeadline) -> None:
    """Thaw the container and send the stop signal to its init process, if that PID is still in its cgroup."""
    try:
        with open(term.pid_file) as file:
            pid = int(file.read())
    except (OSError, ValueError):
        return
    if pid in _cgroup_pids(term.group):
        mark_fenced(term.pid_file)
        _try_write(term.freezer, _thaw_value(term))
        _signal_process(pid, term.signal)


def kill_container(term: FencingDeadline) -> bool:
    """Kill all processes in the cgroup and its descendants, including frozen ones. Return whether there were any."""
    found = [*_cgroup_pids(term.group)]
    if found:
        mark_fenced(term.pid_file)
        _try_write(os.path.join(term.group, "cgroup.kill"), "1")
        _try_write(term.freezer, "FROZEN" if _thaw_value(term) == "THAWED" else "0")  # freeze, to prevent forks
        for pid in _cgroup_pids(term.group):
            _signal_process(pid, signal.SIGKILL)
        _try_write(term.freezer, _thaw_value(term))
    return bool(found)


def _thaw_value(term: FencingDeadline) -> str:
    return "THAWED" if term.freezer.endswith("freezer.state") else "0"


def _cgroup_pids(group: str) -> Iterator[int]:
    for folder, _, _ in os.walk(group):
        try:
            with open(os.path.join(folder, "cgroup.procs")) as file:
                pids = file.read().split()
        except OSError:
            continue
        yield from map(int, pids)


def _signal_process(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def _try_write(file: str, text: str) -> None:
    """Write to a kernel file, ignoring errors: older kernels lack some files, and the cgroup may have been removed."""
    try:
        fd = os.open(file, os.O_WRONLY)
    except OSError:
        return
    try:
        os.write(fd, text.encode())
    except OSError:
        pass
    finally:
        os.close(fd)


class BootTimeTimer:
    """Wraps a timerfd that keeps counting while the host is suspended. `fd` becomes readable when the timer expires."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None, use_errno=True)
        self.fd = self._libc.timerfd_create(time.CLOCK_BOOTTIME, os.O_NONBLOCK | os.O_CLOEXEC)
        if self.fd < 0:
            raise OSError(ctypes.get_errno(), "timerfd_create")

    def set(self, moment: float) -> None:
        times = (ctypes.c_long * 4)(0, 0, *divmod(int(moment * 1e9), 10**9))
        if self._libc.timerfd_settime(self.fd, _TFD_TIMER_ABSTIME, times, None):
            raise OSError(ctypes.get_errno(), "timerfd_settime")


def run(folder: str) -> None:
    alarm, guard = BootTimeTimer(), FencingWatchdog(send_stop_signal, kill_container)
    wake = os.open(os.path.join(folder, WAKE_FIFO), os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    poll = select.poll()
    for file in (alarm.fd, wake):
        poll.register(file, select.POLLIN)
    while (moment := guard.enforce_deadlines(read_deadlines(folder), time.clock_gettime(time.CLOCK_BOOTTIME))) != float(
        "inf"
    ):
        alarm.set(moment)
        for file, _ in poll.poll():
            with contextlib.suppress(BlockingIOError):
                os.read(file, 4096)


def main() -> None:
    if os.fork():
        os._exit(0)  # the daemon waits only for this parent
    os.setsid()
    for number in (signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    _try_write("/proc/self/oom_score_adj", "-1000")
    run(sys.argv[1])


if __name__ == "__main__":
    main()
