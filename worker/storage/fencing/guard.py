"""Runs the fencing watchdog, which stops containers whose lease has expired even if the daemon has crashed or hangs.

Usage: `python -m worker.storage.fencing.guard DIRECTORY`. The watchdog sleeps until the next deadline in the deadline file
(worker/storage/fencing/deadline_file.py), then rereads the file in case the lease was renewed. Writing a byte to the `wake` FIFO
triggers an immediate check. It exits when no deadlines remain. It imports only the standard library, to keep its memory use low.

A suspended container is spared for as long as the kernel reports it as frozen. The running watchdog holds a lock on DIRECTORY.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import select
import signal
import sys
import time
from collections.abc import Callable, Collection, Iterator, Sequence

from worker.storage.fencing.deadline_file import (
    FencingDeadline,
    has_recorded_epochs,
    is_suspended,
    mark_fenced,
    read_fencing_deadlines,
)

WAKE_FIFO = "wake"
FROZEN_RECHECK_INTERVAL = 0.05  # seconds between checks that a container without a lease is still frozen
KILL_RECHECK_INTERVAL = 0.05  # seconds between checks that killed processes have exited
_TFD_TIMER_ABSTIME = 1  # flag for timerfd_settime


class FencingWatchdog:
    """Decides which containers to stop or kill. `kill` kills all of a container's processes and returns whether any existed."""

    def __init__(self, stop: Callable[[FencingDeadline], None], kill: Callable[[FencingDeadline], bool]) -> None:
        self._send_stop_signal = stop
        self._kill_container = kill
        self._signaled: dict[str, float] = {}  # lease start for which each cgroup was signaled

    def enforce_deadlines(
        self, deadlines: Sequence[tuple[float, FencingDeadline]], now: float, suspended: Collection[str] = ()
    ) -> float:
        """Enforce the deadlines that have passed. Return the time of the next check, or infinity if none is needed.

        `suspended` holds the cgroups that are suspended and completely frozen.
        """
        wakeups = [float("inf")]
        for since, deadline in deadlines:
            if not since:
                continue
            if now >= since + deadline.stop_after and deadline.cgroup in suspended:
                wakeups.append(now + FROZEN_RECHECK_INTERVAL)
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
        killed: set[int] = set()
        while remaining := set(_cgroup_pids(deadline.cgroup)) - killed:
            for pid in remaining:
                _signal_process(pid, signal.SIGKILL)
            killed |= remaining
        _try_write(deadline.freezer, _thaw_value(deadline))
    return bool(pids)


def is_safely_suspended(deadline: FencingDeadline) -> bool:
    """Return whether the container is suspended, and the kernel has frozen all of its processes."""
    if not has_recorded_epochs(deadline.pid_file):
        return False
    if deadline.freezer.endswith("freezer.state"):
        return _try_read(deadline.freezer) == b"FROZEN\n"
    return b"frozen 1" in _try_read(os.path.join(os.path.dirname(deadline.freezer), "cgroup.events"))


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


def _try_read(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError:
        return b""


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


def _kill_predecessor(wake_fd: int) -> None:
    """Kill a watchdog that reads the same FIFO. It is from version 0.5.0 or earlier, which takes no lock and spares no container."""
    fifo = os.fstat(wake_fd)
    pids = {int(name) for name in os.listdir("/proc") if name.isdigit()} - {os.getpid()}
    for pid in pids:
        is_watchdog = b"worker.storage.fencing.guard\0" in _try_read(f"/proc/{pid}/cmdline")
        if is_watchdog and _has_open_file(pid, fifo):
            _signal_process(pid, signal.SIGKILL)


def _has_open_file(pid: int, file: os.stat_result) -> bool:
    with contextlib.suppress(OSError):
        for fd in os.listdir(f"/proc/{pid}/fd"):
            with contextlib.suppress(OSError):
                if os.path.samestat(os.stat(f"/proc/{pid}/fd/{fd}"), file):
                    return True
    return False


def check_deadlines(watchdog: FencingWatchdog, directory: str) -> float:
    """Enforce the deadline file once, and return the time of the next check.

    The daemon renews a lease before it thaws the container. Reading in the opposite order never finds a resumed container overdue.
    """
    suspended = {deadline.cgroup for _, deadline in read_fencing_deadlines(directory) if is_safely_suspended(deadline)}
    deadlines = read_fencing_deadlines(directory)
    return watchdog.enforce_deadlines(deadlines, time.clock_gettime(time.CLOCK_BOOTTIME), suspended)


def run_fencing_watchdog(directory: str) -> None:
    fcntl.flock(os.open(directory, os.O_RDONLY | os.O_CLOEXEC), fcntl.LOCK_EX)
    timer = BootTimeTimer()
    watchdog = FencingWatchdog(send_stop_signal, kill_container)
    wake = os.open(os.path.join(directory, WAKE_FIFO), os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    poll = select.poll()
    for fd in (timer.fd, wake):
        poll.register(fd, select.POLLIN)

    check_deadlines(watchdog, directory)  # the search for a predecessor can be slow
    _kill_predecessor(wake)
    while (when := check_deadlines(watchdog, directory)) != float("inf"):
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
