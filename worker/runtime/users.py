"""Resolves "user[:group]" against a container's own /etc/passwd and /etc/group, as Docker does.

Symlinks are resolved inside the container's root (openat2 with RESOLVE_IN_ROOT), so an image cannot make the daemon read host
files.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from stat import S_ISREG
from typing import NamedTuple

from common.errors import InvalidArgument
from worker.runtime.syscalls import open_regular_file_in_root

_MAX_ID = 2**31 - 1
_MAX_FILE_SIZE = 4 << 20  # bytes read from a passwd or group file


class ContainerUser(NamedTuple):
    """Holds the numeric IDs for OCI's process.user and the home directory ("/" if the container defines none)."""

    uid: int
    gid: int
    additional_gids: list[int]
    home: str


class PasswdEntry(NamedTuple):
    name: str
    uid: int
    gid: int
    home: str


class _GroupEntry(NamedTuple):
    name: str
    gid: int
    members: tuple[str, ...]


def resolve_user(rootfs: Path, user: str, group_add: Sequence[str] = ()) -> ContainerUser:
    """Resolve "user[:group]", given as names or numbers; "" is root. Raises InvalidArgument with Docker's message."""
    users, groups = (
        _parse_passwd(read_in_rootfs(rootfs, "etc/passwd")),
        _parse_group_file(read_in_rootfs(rootfs, "etc/group")),
    )
    name, _, group = user.partition(":")
    entry = _find_user(users, name or "0")
    gid = _find_group(groups, group).gid if group else entry.gid
    member_of = [] if group else [g.gid for g in groups if entry.name and entry.name in g.members and g.gid != gid]
    added = [_find_group(groups, name).gid for name in group_add]
    # Include the primary group, so that a process cannot bypass a "deny group" rule by dropping it.
    return ContainerUser(entry.uid, gid, list(dict.fromkeys((gid, *member_of, *added))), entry.home or "/")


def list_users(rootfs: Path) -> list[PasswdEntry]:
    return _parse_passwd(read_in_rootfs(rootfs, "etc/passwd"))


def read_in_rootfs(rootfs: Path, path: str) -> str:
    """Return the text of a file under `rootfs`, or "" if there is none. Symlinks cannot escape `rootfs`."""
    try:
        fd = open_in_rootfs(rootfs, path)
    except OSError:
        return ""
    try:
        # Read by the file's size: a maximum-size buffer would be mapped and unmapped on every call.
        info = os.fstat(fd)
        return os.read(fd, min(info.st_size, _MAX_FILE_SIZE)).decode(errors="replace") if S_ISREG(info.st_mode) else ""
    finally:
        os.close(fd)


def open_in_rootfs(rootfs: Path, path: str) -> int:
    """Open the regular file `path` for reading, resolving symlinks as if `rootfs` were the root. Raises OSError."""
    root = os.open(rootfs, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        return open_regular_file_in_root(root, path)
    finally:
        os.close(root)


def _find_user(users: Iterable[PasswdEntry], name: str) -> PasswdEntry:
    for user in users:
        if user.name == name:
            return user
    number = _parse_id(name)
    if number is None:
        raise InvalidArgument(f"unable to find user {name}: no matching entries in passwd file")
    return next((user for user in users if user.uid == number), PasswdEntry("", number, 0, ""))


def _find_group(groups: Iterable[_GroupEntry], name: str) -> _GroupEntry:
    for group in groups:
        if group.name == name:
            return group
    number = _parse_id(name)
    if number is None:
        raise InvalidArgument(f"unable to find group {name}: no matching entries in group file")
    return _GroupEntry("", number, ())


def _parse_id(text: str) -> int | None:
    if not text.isascii() or not text.isdigit():
        return None
    number = int(text)
    if number > _MAX_ID:
        raise InvalidArgument(f"uids and gids must be in range 0-{_MAX_ID}")
    return number


def _parse_passwd(text: str) -> list[PasswdEntry]:
    rows = (line.strip().split(":") for line in text.splitlines() if not line.startswith("#"))
    return [
        PasswdEntry(row[0], int(row[2]), int(row[3]), row[5] if len(row) > 5 else "")
        for row in rows
        if len(row) >= 4 and row[2].isdigit() and row[3].isdigit()
    ]


def _parse_group_file(text: str) -> list[_GroupEntry]:
    rows = (line.strip().split(":") for line in text.splitlines() if not line.startswith("#"))
    return [
        _GroupEntry(row[0], int(row[2]), tuple(row[3].split(",")) if len(row) > 3 else ())
        for row in rows
        if len(row) >= 3 and row[2].isdigit()
    ]
