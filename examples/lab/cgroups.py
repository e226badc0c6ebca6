"""Creates, lists, freezes and removes the cgroups of a lab's hosts.

All processes and containers of a host are under one cgroup, which is the root of its cgroup namespace. The v1, v2 and hybrid
layouts are supported. With v2 controllers, processes live in the leaf "init", because a cgroup that delegates controllers cannot
hold processes itself.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator
from pathlib import Path

from examples.lab.processes import Process, wait_for_condition
from worker.runtime.cgroups import FREEZE_POLL_INTERVAL, Cgroup, cgroup_hierarchies, read_cgroup_file


def cgroup_mounts() -> list[tuple[str, str, str]]:
    """Return the (mount point, file system, options) of each hierarchy, for a host to remount."""
    where = cgroup_hierarchies()
    found = []
    for path in sorted(set(where.v1.values())):
        names = sorted(name for name, mount in where.v1.items() if mount == path)
        found.append((str(path), "cgroup", ",".join(["none", *names] if names == ["name=systemd"] else names)))
    return found + ([(str(where.v2), "cgroup2", "rw")] if where.v2 else [])


class LabCgroup:
    """The cgroup of one host or, given only the lab's name, the parent of all of them."""

    def __init__(self, *parts: str) -> None:
        self.path = "/".join(parts)
        self.hierarchies = cgroup_hierarchies()
        self.cgroup = Cgroup(self.path)

    def create(self) -> None:
        """Create the cgroup in every hierarchy, ready to hold processes. Idempotent."""
        for mount in self.hierarchies.mount_points():
            above = mount
            for part in self.path.split("/"):
                if self.hierarchies.version == 2:
                    _delegate_controllers(above)
                above = above / part
                above.mkdir(exist_ok=True)
                if mount == self.hierarchies.v1.get("cpuset"):
                    _inherit_cpuset(above)

    def enable_controllers(self) -> None:
        """Let a booted host's containers have limits on v2. The parent of its init process must move to the leaf first."""
        if self.hierarchies.version != 2:
            return
        top = self.cgroup.controller_dir("pids")
        for pid in read_cgroup_file(top / "cgroup.procs").split():
            with contextlib.suppress(ProcessLookupError):
                (top / "init/cgroup.procs").write_text(pid)
        _delegate_controllers(top)

    def wrap_command(self, *command: str, leaf: bool = True) -> list[str]:
        """Return a command line that runs `command` in the cgroup. The child moves itself, so no other process is moved."""
        files = " ".join(shlex.quote(str(file)) for file in self.procs_files(leaf=leaf))
        script = f'for group in {files}; do echo $$ >"$group" || exit 1; done; exec "$@"'
        return ["sh", "-c", script, "join", *command]

    def procs_files(self, *, leaf: bool = True) -> list[Path]:
        """Return the cgroup.procs files that a joining process writes its pid to."""
        below = "init" if leaf and self.hierarchies.version == 2 else ""
        return [mount / self.path / below / "cgroup.procs" for mount in sorted(self.hierarchies.mount_points())]

    def direct_processes(self, *, leaf: bool = True) -> list[Process]:
        """Return the processes that joined directly, which excludes those in a host's containers."""
        folder = self.cgroup.controller_dir("pids") / ("init" if leaf and self.hierarchies.version == 2 else "")
        found = (Process.from_pid(int(pid)) for pid in read_cgroup_file(folder / "cgroup.procs").split())
        return [process for process in found if process]

    def pids(self) -> list[int]:
        """Return the pids of all processes, including those in containers."""
        return self.cgroup.pids()

    def freeze(self) -> None:
        """Freeze all processes and wait until they have stopped."""
        polls = self.cgroup.poll_freeze()
        wait_for_condition(lambda: next(polls), f"cgroup {self.path} is frozen", every=FREEZE_POLL_INTERVAL)

    def is_frozen(self) -> bool:
        return self.cgroup.is_fully_frozen()

    def thaw(self) -> None:
        self.cgroup.thaw()

    def thaw_and_check_empty(self) -> bool:
        """Thaw all descendants, and return whether all killed processes have exited.

        Frozen processes cannot be killed on cgroup v1, and a daemon can pause a container as it dies, so each check thaws again.
        """
        top = self.cgroup.controller_dir("freezer")
        mount = top.parents[self.path.count("/")]
        for folder in _walk_bottom_up(top):
            Cgroup(str(folder.relative_to(mount))).thaw()
        return not self.pids()

    def remove(self) -> None:
        """Remove the cgroup and its descendants once their processes have exited."""
        wait_for_condition(self.cgroup.try_remove, f"cgroup {self.path} is empty and can be removed", timeout=10)


def _walk_bottom_up(top: Path) -> Iterator[Path]:
    with contextlib.suppress(FileNotFoundError):
        for entry in top.iterdir():
            if entry.is_dir():
                yield from _walk_bottom_up(entry)
        yield top


def _delegate_controllers(group: Path) -> None:
    """Enable a v2 cgroup's controllers for its children, one at a time because some cannot be delegated on every system."""
    for name in read_cgroup_file(group / "cgroup.controllers").split():
        with contextlib.suppress(OSError):
            (group / "cgroup.subtree_control").write_text(f"+{name}")


def _inherit_cpuset(group: Path) -> None:
    """Copy the parent's CPUs and memory nodes. A new v1 cpuset is empty and accepts no processes without them."""
    for file in ("cpuset.cpus", "cpuset.mems"):
        if not read_cgroup_file(group / file).strip():
            (group / file).write_text(read_cgroup_file(group.parent / file))
