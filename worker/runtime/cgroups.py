"""Control groups of containers: where they are, who is in them, whether they are frozen, taking them away.

Serves the pure v1, the pure v2 and the hybrid layout. Making them and setting limits is the OCI runtime's work; their
counters in Docker's shape are cgroup_stats.py's.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

_CONTROLLERS = {"cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids", "hugetlb", "rdma", "misc"}
_CONTROLLERS |= {"net_cls", "net_prio", "perf_event", "name=systemd"}


@dataclass(frozen=True)
class CgroupHierarchies:
    """The mounted hierarchies: v1 ones by controller, and v2's mount where there is one."""

    v1: dict[str, Path]
    v2: Path | None

    @property
    def version(self) -> int:
        """2 where v2 has the controllers; a hybrid layout counts as 1."""
        return 1 if "memory" in self.v1 else 2

    def mount_points(self) -> set[Path]:
        return {*self.v1.values(), *([self.v2] if self.v2 else [])}


@cache
def cgroup_hierarchies() -> CgroupHierarchies:
    """This machine's, read once from /proc/self/mountinfo."""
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
    """Blocks. With version 1, the first process that changes its group after a quiet moment waits 10 ms and more, until all processors
    have let go of a lock; those that follow soon do not. So this process changes to the group where it is, ahead of the one that
    matters."""
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers == "pids":
                (Cgroup(path).controller_dir("pids") / "cgroup.procs").write_text("0")


class Cgroup:
    """The control group of one container. `path` is absolute below every hierarchy's mount: /shoal/<id>."""

    def __init__(self, path: str, where: CgroupHierarchies | None = None) -> None:
        self.hierarchies = where or cgroup_hierarchies()
        self._path = path.lstrip("/")

    def controller_dir(self, controller: str) -> Path:
        """Where the files of `controller` lie, by the layout's version."""
        mount = self.hierarchies.v2 if self.hierarchies.version == 2 else self.hierarchies.v1.get(controller)
        return (mount or Path("/nonexistent")) / self._path

    def pids(self) -> list[int]:
        """All processes in the group and the groups below it."""
        found: set[int] = set()
        for folder, _, _ in os.walk(self.controller_dir("pids")):
            found.update(int(pid) for pid in read_cgroup_file(Path(folder) / "cgroup.procs").split())
        return sorted(found)

    def is_freeze_requested(self) -> bool:
        folder = self.controller_dir("freezer")
        if self.hierarchies.version == 2:
            return read_cgroup_file(folder / "cgroup.freeze").strip() == "1"
        return read_cgroup_file(folder / "freezer.state").strip() in ("FROZEN", "FREEZING")

    def freeze(self) -> None:
        """Have all its processes stand still; `still` says when they do. Raises OSError."""
        file, word = ("cgroup.freeze", "1") if self.hierarchies.version == 2 else ("freezer.state", "FROZEN")
        (self.controller_dir("freezer") / file).write_text(word)

    def is_fully_frozen(self) -> bool:
        """Whether none of them runs any more. A group that is gone is not still: who knows what it did last."""
        folder = self.controller_dir("freezer")
        if self.hierarchies.version == 2:
            return read_flat_keyed(folder / "cgroup.events").get("frozen") == 1
        return read_cgroup_file(folder / "freezer.state").strip() == "FROZEN"

    @property
    def thaw_command(self) -> tuple[Path, str]:
        """The file that lets them run again, and the word to write there."""
        file, word = ("cgroup.freeze", "0") if self.hierarchies.version == 2 else ("freezer.state", "THAWED")
        return self.controller_dir("freezer") / file, word

    def thaw(self) -> None:
        """Let frozen processes run again, so that signals reach them. Idempotent."""
        file, word = self.thaw_command
        with contextlib.suppress(OSError):
            file.write_text(word)

    def oom_kill_count(self) -> int:
        """How many processes the kernel has killed because of the group's memory limit."""
        file = "memory.events" if self.hierarchies.version == 2 else "memory.oom_control"
        return read_flat_keyed(self.controller_dir("memory") / file).get("oom_kill", 0)

    def remove(self) -> bool:
        """Remove the group from every hierarchy. False where a process that still ends keeps it; idempotent."""
        gone = True
        for mount in self.hierarchies.mount_points():
            for folder in _walk_bottom_up(mount / self._path):
                try:
                    folder.rmdir()
                except FileNotFoundError:
                    pass
                except OSError:
                    gone = False
        return gone

    def remove_if_empty(self) -> None:
        """Remove the group where neither processes nor groups are in it."""
        for mount in self.hierarchies.mount_points():
            with contextlib.suppress(OSError):
                (mount / self._path).rmdir()


def _walk_bottom_up(top: Path) -> Iterator[Path]:
    for folder, _, _ in os.walk(top, topdown=False):
        yield Path(folder)


def read_cgroup_file(path: Path) -> str:
    """A cgroup file's text, "" where it is not there (a controller is off, the container just ended)."""
    try:
        return path.read_text()
    except OSError:
        return ""


def read_cgroup_int(path: Path) -> int | None:
    """A file with one number; None for "max" and for none."""
    text = read_cgroup_file(path).strip()
    return int(text) if text.isdigit() else None


def read_flat_keyed(path: Path) -> dict[str, int]:
    """A file of lines "key value"."""
    lines = (line.split() for line in read_cgroup_file(path).splitlines())
    return {words[0]: int(words[1]) for words in lines if len(words) == 2 and words[1].isdigit()}
