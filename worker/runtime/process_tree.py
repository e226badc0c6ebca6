"""Terminates an exec with its descendants, so that the container's PID 1 inherits none of them.

PostgreSQL as PID 1 treats any child that died of a signal as a crashed backend, and many other programs never reap one. Each process
must therefore be reaped by its own parent. But a shell that has reaped a command starts the next one, as in `a || b` or a loop. So
the whole tree is held with ptrace, and each parent runs only until it has reaped its children.

If a parent exits early or never waits, PID 1 still inherits its children. SIGKILL also goes to those in the exec's process group,
because every probe would otherwise leak them. On a terminal, background jobs are left to their shell.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from worker.runtime.cgroups import Cgroup
from worker.runtime.cleanup import signal_process
from worker.runtime.ptrace import Tracee

_POLL_INTERVAL = 0.002  # seconds
_FROZEN_POLL_INTERVAL = 0.1  # seconds
_MAX_POLLS = 2500  # for each wait; a count stretches when the host is overloaded
_MAX_ROUNDS = 5  # for a parent that starts new children before it reaps the old ones


class _ProcessStat(NamedTuple):
    is_zombie: bool
    parent: int
    group: int
    foreground_group: int  # of its terminal, or -1
    ignored_signals: int  # a bit mask


def terminate_process_tree(pid: int, cgroup: Cgroup, signum: int) -> None:
    """Start sending `signum` to a process in `cgroup` and to its descendants, children first.

    The work has its own thread, because only the exit of a thread reliably releases the processes that it traces.
    """
    terminator = _TreeTerminator(cgroup, signum)
    threading.Thread(target=terminator.run, args=(pid,), name="terminate-exec", daemon=True).start()


class _TreeTerminator:
    def __init__(self, cgroup: Cgroup, signum: int) -> None:
        self._cgroup = cgroup
        self._signum = signum
        self._held: dict[int, Tracee] = {}
        self._spared: set[int] = set()

    def run(self, pid: int) -> None:
        processes = self._read_processes()
        root = processes.get(pid)
        if root is None or self._ignores_signal(pid):
            return
        if root.foreground_group > 0:
            self._spared = processes.keys() - _find_group_and_ancestors(processes, root.foreground_group)

        self._terminate(self._hold_tree(pid))
        if self._signum == signal.SIGKILL:
            self._kill_orphans(root.group)

    def _read_processes(self) -> dict[int, _ProcessStat]:
        return {pid: stat for pid in self._cgroup.pids() if (stat := _read_stat(pid))}

    def _kill_orphans(self, group: int) -> None:
        for pid, stat in self._read_processes().items():
            if stat.group == group:
                self._terminate(self._hold_tree(pid))

    def _hold_tree(self, pid: int) -> Tracee:
        """Stop a process and its descendants. Parents come first, so that no new child is missed."""
        if pid in self._held:
            return self._held[pid]

        process = self._held[pid] = Tracee(pid)
        for _ in self._polls():
            if process.poll():
                break
        for child in self._list_children(pid):
            self._hold_tree(child)
        return process

    def _terminate(self, process: Tracee) -> None:
        self._terminate_children(process)
        if process.pid in self._cgroup.pids():
            signal_process(process.pid, self._signum)

        for _ in self._polls():
            stat = _read_stat(process.pid)
            process.poll()
            if stat is None or stat.is_zombie:
                return
            process.resume()

    def _terminate_children(self, parent: Tracee) -> None:
        signaled: set[int] = set()
        for _ in range(_MAX_ROUNDS):
            children = [self._hold_tree(pid) for pid in self._list_children(parent.pid) if pid not in signaled]
            if not children:
                return
            for child in children:
                self._terminate(child)
                signaled.add(child.pid)
            self._step_until_reaped(parent, children)

    def _step_until_reaped(self, parent: Tracee, children: list[Tracee]) -> None:
        for _ in self._polls():
            for process in (parent, *children):
                process.poll()
            stats = filter(None, (_read_stat(child.pid) for child in children))
            if not any(stat.is_zombie and stat.parent == parent.pid for stat in stats):
                return
            parent.step()

    def _list_children(self, parent: int) -> list[int]:
        """Return the children, except for background jobs and those that ignore the signal, as they do under `nohup`."""
        candidates = sorted({*self._cgroup.pids(), *_list_session(parent)})  # a cgroup does not list its zombies
        children = (pid for pid in candidates if (stat := _read_stat(pid)) and stat.parent == parent)
        return [pid for pid in children if pid not in self._spared and not self._ignores_signal(pid)]

    def _ignores_signal(self, pid: int) -> bool:
        stat = _read_stat(pid)
        return stat is not None and bool(stat.ignored_signals & (1 << (self._signum - 1)))

    def _polls(self) -> Iterator[None]:
        """Yield for each poll of a bounded wait. The wait is suspended while the container is frozen."""
        for _ in range(_MAX_POLLS):
            while self._cgroup.is_freeze_requested():
                time.sleep(_FROZEN_POLL_INTERVAL)
            yield
            time.sleep(_POLL_INTERVAL)


def _find_group_and_ancestors(processes: dict[int, _ProcessStat], group: int) -> set[int]:
    found: set[int] = set()
    pending = [pid for pid, stat in processes.items() if stat.group == group]
    while pending:
        pid = pending.pop()
        if pid in processes and pid not in found:
            found.add(pid)
            pending.append(processes[pid].parent)
    return found


def _list_session(member: int) -> list[int]:
    """Return the processes in the same session. This is much cheaper than reading the parent of every process."""
    session = _read_session(member)
    pids = (int(name) for name in os.listdir("/proc") if name.isdigit())
    return [pid for pid in pids if _read_session(pid) == session]


def _read_session(pid: int) -> int | None:
    try:
        return os.getsid(pid)
    except OSError:
        return None


def _read_stat(pid: int) -> _ProcessStat | None:
    """Return None if the process has been reaped."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return None
    return _ProcessStat(
        is_zombie=fields[0] == b"Z",
        parent=int(fields[1]),
        group=int(fields[2]),
        foreground_group=int(fields[5]),
        ignored_signals=int(fields[30]),
    )
