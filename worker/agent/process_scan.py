"""Reads from /proc which programs a container runs, and which Unix sockets it shares. The calls block, so run them in a thread."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from common.net.tcp_sockets import process_net_dir
from common.programs import INTERPRETERS, KNOWN_PROGRAMS

_LISTENING_FLAGS = "00010000"
_POSTGRES_RECOVERY_TITLE = re.compile(r"postgres: (\S+: )?startup\b")


class ProcessScan(NamedTuple):
    programs: tuple[str, ...] = ()
    is_recovering: bool = False  # PostgreSQL listens during recovery, but rejects its clients


class SharedSockets(NamedTuple):
    mounts: tuple[str, ...] = ()  # the mount targets that contain a listening socket
    has_connections: bool = False


def scan_processes(pids: Iterable[int]) -> ProcessScan:
    commands = []
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            commands.append(Path(f"/proc/{pid}/cmdline").read_text(errors="replace").replace("\0", " "))

    programs = {program for command in commands for program in _find_programs(command)}
    return ProcessScan(tuple(sorted(programs)), any(map(_POSTGRES_RECOVERY_TITLE.match, commands)))


def _find_programs(command: str) -> set[str]:
    """Recognize the executable, and an interpreter's script or module."""
    programs: set[str] = set()
    for argument in command.split():
        if argument.startswith("-"):
            continue
        words = re.findall("[a-z]+", argument.rpartition("/")[2])
        programs |= KNOWN_PROGRAMS.intersection(words)
        if INTERPRETERS.isdisjoint(words):
            break
    return programs


def read_shared_sockets(pid: int, mount_targets: Collection[str]) -> SharedSockets:
    """Describe the sockets below the mount targets. The result is empty if the process has exited."""
    try:
        table = (process_net_dir(pid) / "unix").read_text(errors="replace")
        directory = Path(f"/proc/{pid}/cwd").readlink()
    except (FileNotFoundError, ProcessLookupError):
        return SharedSockets()

    mounts: set[str] = set()
    has_connections = False
    for line in table.splitlines()[1:]:
        match line.split(maxsplit=7):
            case [_, _, _, flags, "0001", _, _, name] if not name.startswith("@"):  # a stream socket with a file
                path = _normalize_path(str(directory / name))
                parents = [target for target in mount_targets if path.is_relative_to(_normalize_path(target))]
                if parents and flags == _LISTENING_FLAGS:
                    mounts.add(max(parents, key=len))
                elif parents:
                    has_connections = True
    return SharedSockets(tuple(sorted(mounts)), has_connections)


def _normalize_path(path: str) -> PurePosixPath:
    """Resolve /var/run, which links to /run in common images."""
    return PurePosixPath(re.sub("^/var/run(?=/|$)", "/run", os.path.normpath(path)))
