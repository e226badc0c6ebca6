"""Detects leaked host resources by comparing snapshots taken before and after a test."""

from __future__ import annotations

import os
import socket
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from worker.network.kernel import namespaces, nft
from worker.runtime.cgroups import cgroup_hierarchies

T = TypeVar("T")
MOUNTS = Path("/proc/self/mountinfo")
_RUNTIMES = (b"conmon", b"crun", b"runc", b"haproxy")
_EXECUTABLE_PREFIXES = ("conm", "crun", "runc", "hapr", "memf")  # a runtime may run from a memfd copy


def run(*command: str, check: bool = True, timeout: float = 120, stdin: str | None = None) -> str:
    """Run a command and return its standard output. Raises AssertionError with its output if it fails."""
    result = subprocess.run(command, capture_output=True, text=True, timeout=timeout, input=stdin, check=False)
    if check and result.returncode:
        raise AssertionError(f"{' '.join(command)} → {result.returncode}\n{result.stdout}{result.stderr}")
    return result.stdout


def run_in_netns(path: Path, function: Callable[[], T]) -> T:
    """Run `function` in a network namespace, on a separate thread."""
    with ThreadPoolExecutor(max_workers=1) as pool:
        return pool.submit(namespaces.run_in_netns, path, function).result()


@dataclass(frozen=True)
class Snapshot:
    """Lists the resources in a daemon's directories and network namespace that should exist only while containers do."""

    mounts: frozenset[str]
    links: frozenset[str]
    nft: str
    cgroups: frozenset[str]
    processes: frozenset[str]
    directories: frozenset[str]

    def differences(self, later: Snapshot) -> list[str]:
        """Return one line per added or removed resource.

        Removed veth interfaces are ignored, because the kernel deletes those of earlier containers asynchronously.
        """
        changes = []
        for name in ("mounts", "links", "cgroups", "processes", "directories"):
            before, after = getattr(self, name), getattr(later, name)
            changes += [f"{name}: new {item}" for item in sorted(after - before)]
            changes += [f"{name}: removed {item}" for item in sorted(before - after) if not item.startswith("veth")]
        if self.nft != later.nft:
            changes.append(f"nft:\n--- before\n{self.nft}\n--- after\n{later.nft}")
        return changes


def snapshot(directories: list[Path], netns: str, cgroup: str) -> Snapshot:
    """Capture the mounts below `directories`, the links and nftables rules in `netns`, the cgroups below `cgroup`, and the processes
    that use the directories.
    """
    names = [str(directory) for directory in directories]
    links, ruleset = run_in_netns(Path("/run/netns", netns), _network_state)
    return Snapshot(
        mounts=frozenset(mounts_below(directories)),
        links=links,
        nft=ruleset,
        cgroups=frozenset(str(p) for parent in cgroup_directories(cgroup) for p in _subdirectories(parent)),
        processes=frozenset(processes_of(directories)),
        directories=frozenset(
            str(p)
            for n in names
            for sub in ("containers", "netns", "layers", "bundles")
            for p in _children(Path(n) / sub)
        ),
    )


def mount_points() -> list[str]:
    return [line.split()[4] for line in MOUNTS.read_text().splitlines()]


def mounts_below(directories: list[Path]) -> list[str]:
    return [mount_point for mount_point in mount_points() if mount_point.startswith(tuple(map(str, directories)))]


def _network_state() -> tuple[frozenset[str], str]:
    """Return the link names and the nftables ruleset, sorted by table so that creation order does not matter."""
    text = nft.apply_nft_script("list ruleset")
    tables = "\n".join(line for line in text.splitlines() if "counter" not in line).split("\ntable ")
    return frozenset(name for _, name in socket.if_nameindex()), "\ntable ".join(
        sorted(table.removeprefix("table ") for table in tables)
    )


def cgroup_directories(cgroup: str) -> list[Path]:
    """Return the cgroup's directory in each hierarchy that has it."""
    hierarchies = cgroup_hierarchies().mount_points()
    assert hierarchies, "no cgroup hierarchy is mounted, so leaked cgroups cannot be detected"
    directories = [hierarchy / cgroup.lstrip("/") for hierarchy in sorted(hierarchies)]
    return [directory for directory in directories if directory.exists()]


def _subdirectories(path: Path) -> list[Path]:
    """List subdirectories recursively, tolerating concurrent removal."""
    return [Path(directory) / name for directory, names, _ in os.walk(path) for name in names]


def _children(path: Path) -> list[Path]:
    try:
        return list(path.iterdir())
    except FileNotFoundError:
        return []


def processes_of(directories: list[Path]) -> list[str]:
    """Return the monitors, runtimes and proxies whose command line contains one of the directories. Daemons are excluded."""
    processes = []
    for pid in _pids():
        if _executable_prefix(pid) in _EXECUTABLE_PREFIXES:
            line = _command_line(pid)
            is_runtime = os.path.basename(line.partition(b"\0")[0]) in _RUNTIMES
            if is_runtime and any(os.fsencode(directory) in line for directory in directories):
                processes.append(f"{pid} {line.decode(errors='replace').replace(chr(0), ' ')[:200]}")
    return processes


def _pids() -> list[str]:
    return [pid for pid in os.listdir("/proc") if pid.isdecimal()]


def _executable_prefix(pid: str) -> str:
    """Return the first four characters of the executable's name. This must be cheap, because tests scan all processes often."""
    try:
        return os.readlink(f"/proc/{pid}/exe").rpartition("/")[2][:4]
    except OSError:  # a kernel thread, or the process has exited
        return ""


def _command_line(pid: str) -> bytes:
    """Return the NUL-separated command line."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""


def command_lines() -> str:
    """Return the NUL-separated command lines of all processes, one per line."""
    return "\n".join(_command_line(pid).decode(errors="replace") for pid in _pids())
