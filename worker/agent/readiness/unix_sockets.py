"""Reads from /proc which Unix sockets a container shares. The calls block, so run them in a thread."""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from pathlib import Path, PurePosixPath

from common.net.tcp_sockets import process_net_dir

_LISTENING_FLAGS = "00010000"


def list_socket_mounts(pid: int, mount_targets: Collection[str]) -> tuple[str, ...]:
    """Return the mount targets that contain a listening socket. The result is empty if the process has exited."""
    try:
        table = (process_net_dir(pid) / "unix").read_text(errors="replace")
        directory = Path(f"/proc/{pid}/cwd").readlink()
    except (FileNotFoundError, ProcessLookupError):
        return ()

    mounts: set[str] = set()
    for line in table.splitlines()[1:]:
        match line.split(maxsplit=7):
            case [_, _, _, flags, "0001", _, _, name] if not name.startswith("@"):  # a stream socket with a file
                path = _normalize_path(str(directory / name))
                parents = [target for target in mount_targets if path.is_relative_to(_normalize_path(target))]
                if parents and flags == _LISTENING_FLAGS:
                    mounts.add(max(parents, key=len))
    return tuple(sorted(mounts))


def _normalize_path(path: str) -> PurePosixPath:
    """Resolve /var/run, which links to /run in common images."""
    return PurePosixPath(re.sub("^/var/run(?=/|$)", "/run", os.path.normpath(path)))
