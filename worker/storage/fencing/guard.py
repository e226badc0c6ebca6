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

from worker.storage.fencing.deadline_file import FencingDeadline, is_suspended, mark_fenced, read_fencing_deadlines

WAKE_FIFO = "wake"
KILL_RECHECK_INTERVAL = 0.05  # seconds between checks that killed processes have exited
_TFD_TIMER_ABSTIME = 1  # flag for timerfd_settime


class FencingWatchdog:
    """Decides which containers to stop or kill. `kill` kills all of a container's processes and returns whether any existed."""

    def __init__(self, stop: Callable[[FencingDeadline], None], kill: Callable[[FencingDeadline], bool]) -> None:
        self._send_stop_signal = stop
        self._kill_container = kill
        self._signaled: dict[str, float] = {}  # lease start for which each cgroup was signaled

    def enforce_deadlines(self, deadlines: Sequence[tuple[float, FencingDeadline]], now: float) -> float:
        """Enforce the deadlines that have passed. Return the time of the next check, or infinity if none is needed."""
        wakeups = [float("inf")]
        for since, deadline in deadlines:
            if not since:
                continue
            if now >= since + deadline.kill_after:
                if self._kill_container(deadline):
                    wakeups.append(now + KILL_RECHECK_INTERVAL)
                continue
            if now < since + deadline.stop_after:
                wakeups.append(since + deadline.stop_after)
                continue
            if self._signaled.get(deadline.cgroup) != since:
                self._signaled[deadline.cgroup] = since
                self._send_stop_signal(deadline)
            wakeups.append(since + deadline.kill_after)
        return min(wakeups)


def send_stop_signal(deadline: FencingDeadline) -> None:
    """Thaw the container and send the stop signal to its init process, if that PID is still in its cgroup."""
    if is_suspended(deadline.pid_file):
        return  # it would acknowledge queued writes during its grace period
    try:
        with open(deadline.pid_file) as file:
            pid = int(file.read())
    except (OSError, ValueError):
        return
    if pid in _cgroup_pids(deadline.cgroup):
        mark_fenced(deadline.pid_file)
        _try_write(deadline.freezer, _thaw_value(deadline))
        _signal_process(pid, deadline.signal)


def kill_container(deadline: FencingDeadline) -> bool:
    """Kill all processes in the cgroup and its descendants, including frozen ones. Return whether there were any."""
    pids = [*_cgroup_pids(deadline.cgroup)]
    if pids:
        mark_fenced(deadline.pid_file)
        _try_write(os.path.join(deadline.cgroup, "cgroup.kill"), "1")
        # without cgroup.kill, freeze to prevent forks
        _try_write(deadline.freezer, "FROZEN" if _thaw_value(deadline) == "THAWED" else "1")
        for pid in _cgroup_pids(deadline.cgroup):
            _signal_process(pid, signal.SIGKILL)
        _try_write(deadline.freezer, _thaw_value(deadline))
    return bool(pids)


def _thaw_value(deadline: FencingDeadline) -> str:
    return "THAWED" if deadline.freezer.endswith("freezer.state") else "0"


def _cgroup_pids(cgroup: str) -> Iterator[int]:
    for directory, _, _ in os.walk(cgroup):
        try:
            with open(os.path.join(directory, "cgroup.procs")) as file:
                pids = file.read().split()
        except OSError:
            continue
        yield from map(int, pids)


def _signal_process(pid: int, signum: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signum)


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

    def set(self, when: float) -> None:
        times = (ctypes.c_long * 4)(0, 0, *divmod(int(when * 1e9), 10**9))
        if self._libc.timerfd_settime(self.fd, _TFD_TIMER_ABSTIME, times, None):
            raise OSError(ctypes.get_errno(), "timerfd_settime")


def run_fencing_watchdog(directory: str) -> None:
    timer, watchdog = BootTimeTimer(), FencingWatchdog(send_stop_signal, kill_container)
    wake = os.open(os.path.join(directory, WAKE_FIFO), os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    poll = select.poll()
    for fd in (timer.fd, wake):
        poll.register(fd, select.POLLIN)
    while (
        when := watchdog.enforce_deadlines(read_fencing_deadlines(directory), time.clock_gettime(time.CLOCK_BOOTTIME))
    ) != float("inf"):
        timer.set(when)
        for fd, _ in poll.poll():
            with contextlib.suppress(BlockingIOError):
                os.read(fd, 4096)


def main() -> None:
    if os.fork():
        os._exit(0)  # the daemon waits only for this parent
    os.setsid()
    for signum in (signal.SIGINT, signal.SIGHUP):
        signal.signal(signum, signal.SIG_IGN)
    _try_write("/proc/self/oom_score_adj", "-1000")
    run_fencing_watchdog(sys.argv[1])


if __name__ == "__main__":
    main()
