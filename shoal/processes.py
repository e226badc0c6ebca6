"""Finds the processes that outlive a daemon, by its state directory."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class _Process(NamedTuple):
    pid: int
    parent: int
    argv: list[str]


def list_container_pids(state: Path) -> list[int]:
    processes = [*_list_processes()]
    monitors = {p.pid for p in processes if "--conmon-pidfile" in p.argv and _is_helper(p, state)}
    return [process.pid for process in processes if process.parent in monitors]


def list_helper_pids(state: Path) -> list[int]:
    return [process.pid for process in _list_processes() if _is_helper(process, state)]


def _list_processes() -> Iterator[_Process]:
    """Yield all processes except zombies and kernel threads."""
    for directory in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            parent = int((directory / "stat").read_bytes().rpartition(b")")[2].split()[1])
            if command := os.fsdecode((directory / "cmdline").read_bytes()):
                yield _Process(int(directory.name), parent, command.split("\0"))


def _is_helper(process: _Process, state: Path) -> bool:
    """Return whether this daemon started the process. A daemon in a container has the same paths, but another PID namespace."""
    argv = process.argv
    is_own_module = "-m" in argv and any(word == "relay" or word.startswith("worker.") for word in argv)
    is_own_program = is_own_module or "--conmon-pidfile" in argv or Path(argv[0]).name == "haproxy"
    if is_own_program and any(word.startswith(f"{state}/") for word in argv):
        with suppress(OSError):
            return Path(f"/proc/{process.pid}/ns/pid").samefile("/proc/self/ns/pid")
    return False
