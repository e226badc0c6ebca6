"""Identifies the checkout that a command runs in. Everything here blocks.

The checkout that deployed a setting or an untracked file is allowed to withdraw it. Mistaking another one for it would therefore lose
a secret or a file, whereas the opposite mistake only stops a deploy. So the ID is not stored, because copies and CI caches would carry
it along. It is derived from what only the original directories have: their inodes and birth times, which a rename keeps.

Containers and VMs that start from one image share those. Git's directory therefore remembers the hostname under which the checkout
was first used. If there is none, or it is read-only, the current hostname counts.
"""

from __future__ import annotations

import hashlib
import os
import socket
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from common.fs.birth_time import read_birth_time
from common.fs.local_git import find_work_tree

_ID_LENGTH = 12
_HOSTNAME_FILE = "shoal-hostname"
_GIT_LINK_PREFIX = b"gitdir: "  # in the `.git` file of a linked worktree or a submodule
_WRITE_ONCE_FILES = ("description", "commondir")  # of a clone, and of a linked worktree


class CheckoutIdentity:
    """Identifies a project's directory. `ignores_repository` means that a surrounding repository is unrelated to the project."""

    def __init__(self, directory: str, *, ignores_repository: bool = False) -> None:
        self._directory = directory
        self._location = Path(directory).resolve()
        self._work_tree = None if ignores_repository else find_work_tree(self._location)

    @property
    def has_repository(self) -> bool:
        return self._work_tree is not None

    @cached_property
    def id(self) -> str:
        if self._work_tree is None:
            return _digest(socket.gethostname(), _describe_inode(self._location))[:_ID_LENGTH]

        git_directory = _find_git_directory(self._work_tree)
        hostname = _remember_hostname(git_directory)  # first, because a write makes overlayfs recreate the directories
        inodes = (_describe_inode(self._work_tree), _describe_inode(git_directory))
        # rsync can replace a checkout with a fresh clone, and keep its directories.
        cloned_at = [_read_modification_time(git_directory / name) for name in _WRITE_ONCE_FILES]
        project = self._location.relative_to(self._work_tree).as_posix()
        return _digest(hostname, inodes, cloned_at, project)[:_ID_LENGTH]

    def matches(self, recorded: str) -> bool:
        """Return whether this checkout recorded the ID, also with 0.5.0."""
        return recorded in (self.id, self._legacy_source_id)

    def list_build_ids(self, user: str) -> list[str]:
        """Return the ID, and the one that 0.5.0 used. With that, the next job of `user`, USER@HOST, finds a build after a new clone."""
        return [self.id, _digest(user, self._directory)]

    @property
    def legacy_sender_id(self) -> str:
        """The ID under which versions before 0.6.0 delivered untracked files. Nodes compare it."""
        inode = 0
        with suppress(OSError):
            inode = os.stat(self._directory).st_ino
        return _digest(socket.gethostname(), self._directory, inode)[:_ID_LENGTH]

    @cached_property
    def _legacy_source_id(self) -> str:
        """The ID under which 0.5.0 recorded the sources of settings."""
        if self._work_tree is None:
            return hashlib.sha256(self._directory.encode(errors="replace")).hexdigest()[:_ID_LENGTH]
        git = self._work_tree / ".git"
        cloned_at = _read_modification_time(git / "description" if git.is_dir() else git)
        return _digest(socket.gethostname(), self._directory, cloned_at)[:_ID_LENGTH]


def _digest(*parts: object) -> str:
    return hashlib.sha256(ascii(parts).encode()).hexdigest()


def _describe_inode(directory: Path) -> tuple[int, int | str]:
    """Without a birth time, the path has to stand in for it, because a new directory can reuse an inode number."""
    try:
        return os.stat(directory).st_ino, read_birth_time(directory) or str(directory)
    except OSError:
        return 0, str(directory)


def _read_modification_time(path: Path) -> int:
    with suppress(OSError):
        return path.stat().st_mtime_ns
    return 0


def _find_git_directory(work_tree: Path) -> Path:
    """Return the directory in which Git keeps the state of this working tree. Asking Git would cost a process."""
    git = work_tree / ".git"
    with suppress(OSError):
        link = git.read_bytes()
        if link.startswith(_GIT_LINK_PREFIX):
            return (work_tree / os.fsdecode(link.removeprefix(_GIT_LINK_PREFIX).strip())).resolve()
    return git


def _remember_hostname(git_directory: Path) -> str:
    """Return the recorded hostname, after recording the current one if there is none."""
    record = git_directory / _HOSTNAME_FILE
    hostname = socket.gethostname()
    with suppress(OSError):
        with suppress(FileExistsError), record.open("xb") as file:
            file.write(os.fsencode(hostname))
        return os.fsdecode(record.read_bytes()) or hostname
    return hostname
