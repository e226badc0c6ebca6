"""Runs a command in namespaces in which the host name is the node ID and a directory is mounted at /volumes/NAME.

Usage: `python -m worker.storage.backups.inside`. restic records host names in snapshots and locks, and paths in snapshots, so both must
be stable. The rest of the host is visible unchanged. The command replaces this process and receives SIGINT when the daemon exits.
This module needs only the standard library.
"""

from __future__ import annotations

import os
import signal
import socket
import sys

from worker.runtime import syscalls
from worker.runtime.syscalls import MS_BIND, MS_REC, MS_SLAVE, MS_UNBINDABLE
from worker.storage.backups.preallocation import disable_preallocation

VOLUMES_ROOT = "/volumes"
NO_PREALLOCATION_VARIABLE = "SHOAL_NO_PREALLOCATION"


def main(parent: str, hostname: str, root: str, name: str, directory: str, *command: str) -> None:
    """Execute `command`, with `directory` mounted as volume `name` unless it is "". `root` is an empty mount point."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # shells ignore SIGINT in background jobs
    syscalls.die_with_parent(signal.SIGINT)
    if os.getppid() != int(parent):
        sys.exit(1)
    syscalls.unshare(syscalls.CLONE_NEWNS | syscalls.CLONE_NEWUTS)
    socket.sethostname(hostname)
    syscalls.mount("", "/", flags=MS_REC | MS_SLAVE)  # propagate the host's unmounts
    if directory:
        _enter_private_root(root, name, directory)
    if os.environ.get(NO_PREALLOCATION_VARIABLE):
        disable_preallocation()
    os.execvp(command[0], command)


def _enter_private_root(root: str, name: str, directory: str) -> None:
    """Chroot into a tmpfs that mirrors the host's root, so that /volumes need not be created on the host."""
    syscalls.mount("root", root, "tmpfs", options="mode=755")
    syscalls.mount("", root, flags=MS_UNBINDABLE)
    for entry in os.scandir("/"):
        path = f"{root}/{entry.name}"
        if entry.is_symlink():
            os.symlink(os.readlink(entry.path), path)
        elif entry.is_dir() and entry.path != VOLUMES_ROOT:
            os.mkdir(path)
            syscalls.mount(entry.path, path, flags=MS_BIND | MS_REC)
    path = f"{root}{VOLUMES_ROOT}/{name}"
    os.makedirs(path)
    syscalls.mount(directory, path, flags=MS_BIND)
    os.chroot(root)
    os.chdir("/")


if __name__ == "__main__":
    main(*sys.argv[1:])
