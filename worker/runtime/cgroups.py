"""Locates, inspects, freezes and removes container cgroups in the v1, v2 and hybrid layouts.

The OCI runtime creates them and sets their limits. worker/runtime/cgroup_stats.py reads their counters.
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

_CONTROLLERS = {"cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids", "hugetlb", "rdma", "misc"}
_CONTROLLERS |= {"net_cls", "net_prio", "perf_event", "name=systemd"}

FREEZE_POLL_INTERVAL = 0.002
_POLLS_PER_DEADLOCK_CHECK = 50
_V1_UNLIMITED_MEMORY = 1 << 62  # v1 shows no limit as the highest multiple of the page size


@dataclass(frozen=True)
class CgroupHierarchies:
    """Holds the cgroup mount points: v1 by controller, and v2 if it is mounted."""

    v1: dict[str, Path]
    v2: Path | None

    @property
    def version(self) -> int:
        """Return 2 if the controllers are on v2. A hybrid layout counts as 1."""
        return 1 if "memory" in self.v1 else 2

    def mount_points(self) -> set[Path]:
        return {*self.v1.values(), *([self.v2] if self.v2 else [])}


@cache
def cgroup_hierarchies() -> CgroupHierarchies:
    return parse_mountinfo(Path("/proc/self/mountinfo").read_text())


def parse_mountinfo(text: str) -> CgroupHierarchies:
    v1: dict[str, Path] = {}
    v2 = None
    for line in text.splitlines():
        left, _, right = line.partition(" - ")
        kind, _, options = right.split(" ", 2)
        path = Path(left.split(" ")[4])
        if kind == "cgroup2":
            v2 = v2 or path
        elif kind == "cgroup":
            for controller in _CONTROLLERS.intersection(options.split(",")):
                v1.setdefault(controller, path)
    return CgroupHierarchies(v1, v2)


def warm_up_cgroup_migration() -> None:
    """Move this process into its current cgroup to speed up the next real migration. Blocking.

    On cgroup v1, the first migration after an idle period waits 10 ms or more for all CPUs to release a lock. Migrations shortly after
    the first avoid that wait.
    """
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers == "pids":
                (Cgroup(path).controller_dir("pids") / "cgroup.procs").write_text("0")


class Cgroup:
    """Represents the cgroup of one container. `path` is relative to each hierarchy's mount point, as in /shoal/<id>."""

    def __init__(self, path: str, hierarchies: CgroupHierarchies | None = None) -> None:
        self.hierarchies = hierarchies or cgroup_hierarchies()
        self._path = path.lstrip("/")

    def controller_dir(self, controller: str) -> Path:
        mount = self.hierarchies.v2 if self.hierarchies.version == 2 else self.hierarchies.v1.get(controller)
        return (mount or Path("/nonexistent")) / self._path

    def pids(self) -> list[int]:
        """Return the pids in this cgroup and its descendants."""
        pids: set[int] = set()
        for directory, _, _ in os.walk(self.controller_dir("pids")):
            pids.update(int(pid) for pid in read_cgroup_file(Path(directory) / "cgroup.procs").split())
        return sorted(pids)

    def remove_cpu_quota(self) -> None:
        if self.hierarchies.version == 2:
            path = self.controller_dir("cpu") / "cpu.max"
            value = "max"
        else:
            path = self.controller_dir("cpu") / "cpu.cfs_quota_us"
            value = "-1"

        if path.exists():  # without the controller, there is no quota
            path.write_text(value)

    def set_process_limit(self, limit: int | None) -> None:
        """Set or remove the limit. Raises OSError."""
        (self.controller_dir("pids") / "pids.max").write_text(str(limit or "max"))

    def is_freeze_requested(self) -> bool:
        directory = self.controller_dir("freezer")
        if self.hierarchies.version == 2:
            return read_cgroup_file(directory / "cgroup.freeze").strip() == "1"
        return read_cgroup_file(directory / "freezer.state").strip() in ("FROZEN", "FREEZING")

    def freeze(self) -> None:
        """Start freezing all processes; `is_fully_frozen` reports completion. Raises OSError."""
        file, value = ("cgroup.freeze", "1") if self.hierarchies.version == 2 else ("freezer.state", "FROZEN")
        (self.controller_dir("freezer") / file).write_text(value)

    def poll_freeze(self, can_thaw: Callable[[], bool] = lambda: True) -> Iterator[bool]:
        """Freeze all processes, yielding False until they are frozen and then True. Raises OSError.

        The caller sleeps for `FREEZE_POLL_INTERVAL` after each False, and enforces a timeout.

        An execve kills the other threads of its process and waits for them. On cgroup v1, they cannot exit once they are frozen, so the
        cgroup is thawed until they have. Any other wait keeps it frozen, because a thaw would start more writes to a slow disk.
        """
        killed_threads: list[str] = []
        polls = 0
        while not self.is_fully_frozen():
            polls += 1
            if self.hierarchies.version == 1 and polls % _POLLS_PER_DEADLOCK_CHECK == 0:
                threads = self._list_v1_threads()
            else:
                threads = killed_threads
            killed_threads = [thread for thread in threads if _has_pending_sigkill(thread)]

            if killed_threads and can_thaw():
                self.thaw()
            else:
                self.freeze()  # repeated, because cgroup v1 misses processes forked while freezing
            yield False
        yield True

    def _list_v1_threads(self) -> list[str]:
        directories = _walk_bottom_up(self.controller_dir("freezer"))
        return [thread for directory in directories for thread in read_cgroup_file(directory / "tasks").split()]

    def is_fully_frozen(self) -> bool:
        """Return whether freezing has completed. False for a deleted cgroup, because its processes may have run before they exited."""
        directory = self.controller_dir("freezer")
        if self.hierarchies.version == 2:
            return read_cgroup_key_values(directory / "cgroup.events").get("frozen") == 1
        return read_cgroup_file(directory / "freezer.state").strip() == "FROZEN"

    @property
    def thaw_file_and_value(self) -> tuple[Path, str]:
        """Return the control file and the value to write to it to thaw the cgroup."""
        file, value = ("cgroup.freeze", "0") if self.hierarchies.version == 2 else ("freezer.state", "THAWED")
        return self.controller_dir("freezer") / file, value

    def thaw(self) -> None:
        """Resume frozen processes so that they can handle signals. Idempotent."""
        file, value = self.thaw_file_and_value
        with contextlib.suppress(OSError):
            file.write_text(value)

    def kill_if_frozen(self) -> None:
        """Kill all processes of a frozen cgroup, without letting any of them run.

        On cgroup v1, they exit only after a thaw, so SIGKILL must be pending for every one of them first.
        """
        if not self.is_freeze_requested():
            return
        killed: set[int] = set()
        while remaining := set(self.pids()) - killed:
            for pid in remaining:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            killed |= remaining
        self.thaw()

    def oom_kill_count(self) -> int:
        """Return the number of processes killed for lack of memory, whether the cgroup or the node ran out."""
        file = "memory.events" if self.hierarchies.version == 2 else "memory.oom_control"
        return read_cgroup_key_values(self.controller_dir("memory") / file).get("oom_kill", 0)

    def memory_limit_hit_count(self) -> int:
        """Return how often the cgroup ran into its own memory limit. On v1, this includes hits that freeing page cache resolved."""
        directory = self.controller_dir("memory")
        if self.hierarchies.version == 2:
            return read_cgroup_key_values(directory / "memory.events").get("oom", 0)
        return sum(read_cgroup_int(directory / file) or 0 for file in ("memory.failcnt", "memory.memsw.failcnt"))

    def memory_limit(self) -> int | None:
        file = "memory.max" if self.hierarchies.version == 2 else "memory.limit_in_bytes"
        limit = read_cgroup_int(self.controller_dir("memory") / file)
        return limit if limit and limit < _V1_UNLIMITED_MEMORY else None

    def peak_memory(self) -> int | None:
        """Return the highest usage in bytes, including page cache. On v2, this needs Linux 5.19."""
        file = "memory.peak" if self.hierarchies.version == 2 else "memory.max_usage_in_bytes"
        return read_cgroup_int(self.controller_dir("memory") / file)

    def failed_fork_count(self) -> int:
        """Return how many forks a process limit has denied. On v1 and before Linux 6.11, it may have been an ancestor's limit."""
        return read_cgroup_key_values(self.controller_dir("pids") / "pids.events").get("max", 0)

    def reached_process_limit(self) -> int | None:
        """Return the cgroup's own process limit if it has reached it. Before Linux 6.1, it must still be there."""
        directory = self.controller_dir("pids")
        limit = read_cgroup_int(directory / "pids.max")
        peak = read_cgroup_int(directory / "pids.peak") or read_cgroup_int(directory / "pids.current") or 0
        return limit if limit and peak >= limit else None

    def try_remove(self) -> bool:
        """Remove the cgroup from every hierarchy. Return False if an exiting process still keeps it busy. Idempotent."""
        removed = True
        for mount in self.hierarchies.mount_points():
            for directory in _walk_bottom_up(mount / self._path):
                try:
                    directory.rmdir()
                except FileNotFoundError:
                    pass
                except OSError:
                    removed = False
        return removed

    def remove_if_empty(self) -> None:
        """Remove the cgroup if it has no processes and no child cgroups."""
        for mount in self.hierarchies.mount_points():
            with contextlib.suppress(OSError):
                (mount / self._path).rmdir()


def _has_pending_sigkill(thread_id: str) -> bool:
    """Return whether a thread has been killed, but has not run since."""
    try:
        status = Path(f"/proc/{thread_id}/status").read_bytes()
    except OSError:  # it has exited
        return False
    if b"\nState:\tZ" in status:
        return False

    mask = status.partition(b"\nSigPnd:")[2].split(maxsplit=1)[0]
    return bool(int(mask, 16) & (1 << (signal.SIGKILL - 1)))


def _walk_bottom_up(top: Path) -> Iterator[Path]:
    for directory, _, _ in os.walk(top, topdown=False):
        yield Path(directory)


def read_cgroup_file(path: Path) -> str:
    """Return a cgroup file's text, or "" if it is missing because the controller is disabled or the container just exited."""
    try:
        return path.read_text()
    except OSError:
        return ""


def read_cgroup_int(path: Path) -> int | None:
    """Read a single-value file. Return None if it holds "max" or is missing."""
    text = read_cgroup_file(path).strip()
    return int(text) if text.isdigit() else None


def read_cgroup_key_values(path: Path) -> dict[str, int]:
    """Read a file of "key value" lines."""
    lines = (line.split() for line in read_cgroup_file(path).splitlines())
    return {fields[0]: int(fields[1]) for fields in lines if len(fields) == 2 and fields[1].isdigit()}
