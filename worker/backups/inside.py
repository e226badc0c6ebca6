"""Runs a program on a machine that has the node's id as its name, and a folder at /volumes/NAME: `python -m worker.backups.inside`.

restic tells machines by their names, in snapshots as in locks, and keeps the paths of what it saves. All else is as on the node.
Standard library only; the program takes this process's place, and is interrupted when the daemon ends.
"""

from __future__ import annotations

import os
import signal
import socket
import sys

from worker.runtime import syscalls
from worker.runtime.syscalls import MS_BIND, MS_REC, MS_SLAVE, MS_UNBINDABLE

VOLUMES_ROOT = "/volumes"


def main(parent: str, machine: str, root: str, name: str, folder: str, *command: str) -> None:
    """`root`: an empty folder. Without a `folder` there are no volumes."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # a shell's background jobs ignore it
    syscalls.die_with_parent(signal.SIGINT)
    if os.getppid() != int(parent):
        sys.exit(1)
    syscalls.unshare(syscalls.CLONE_NEWNS | syscalls.CLONE_NEWUTS)
    socket.sethostname(machine)
    syscalls.mount("", "/", flags=MS_REC | MS_SLAVE)  # what the node unmounts goes here, too
    if folder:
        _enter_private_root(root, name, folder)
    os.execvp(command[0], command)


def _enter_private_root(root: str, name: str, folder: str) -> None:
    """Nothing is made in the node's own root folder."""
    syscalls.mount("root", root, "tmpfs", options="mode=755")
    syscalls.mount("", root, flags=MS_UNBINDABLE)
    for entry in os.scandir("/"):
        place = f"{root}/{entry.name}"
        if entry.is_symlink():
            os.symlink(os.readlink(entry.path), place)
        elif entry.is_dir() and entry.path != VOLUMES_ROOT:
            os.mkdir(place)
            syscalls.mount(entry.path, place, flags=MS_BIND | MS_REC)
    place = f"{root}{VOLUMES_ROOT}/{name}"
    os.makedirs(place)
    syscalls.mount(folder, place, flags=MS_BIND)
    os.chroot(root)
    os.chdir("/")


if __name__ == "__main__":
    main(*sys.argv[1:])
