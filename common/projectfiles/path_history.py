"""Decides which project path each volume belongs to, from the paths that it has had.

A volume is named after its stored path: the path that first had it, with a suffix if a moved volume already had that name.
The managers record the histories (manager/stacks/paths/path_histories.py).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from common.project_paths import path_below

_REUSE_SUFFIX = ".shoal-"  # followed by a number

PathUsers = Mapping[str, Collection[str]]  # the services that mount each path


class PathHistory(NamedTuple):
    """Lists the paths that a volume has had, ending with its present one, and the services that have mounted it."""

    paths: Sequence[str]
    services: Sequence[str] = ()

    @property
    def owner(self) -> str:
        return self.paths[-1]

    def with_owner(self, path: str) -> PathHistory:
        others = [each for each in self.paths if each != path]
        return self._replace(paths=[*others, path])

    def was_mounted_by(self, services: Collection[str]) -> bool:
        return any(service in services for service in self.services)


def find_moved_paths(histories: Mapping[str, PathHistory]) -> set[str]:
    """Return the paths from or to which a volume has moved."""
    return {path for history in histories.values() if len(history.paths) > 1 for path in history.paths}


def original_path(stored: str) -> str:
    """Return the path for which a volume was created."""
    return re.sub(rf"(?<=.){re.escape(_REUSE_SUFFIX)}\d+$", "", stored)


def choose_stored_path(path: str, taken: Collection[str]) -> str:
    """Return the stored path for a new volume."""
    stored = path
    number = 1
    while stored in taken:
        number += 1
        stored = f"{path}{_REUSE_SUFFIX}{number}"
    return stored


def is_mounted(path: str, users: PathUsers) -> bool:
    """Return whether the path or a part of it is mounted."""
    return any(path_below(path, mounted) is not None for mounted in users)


def find_users(path: str, users: PathUsers) -> set[str]:
    return {service for mounted in users if path_below(path, mounted) is not None for service in users[mounted]}


def assign_volumes(
    histories: Mapping[str, PathHistory], users: PathUsers, declared: Mapping[str, str]
) -> dict[str, str]:
    """Map paths to the stored paths of their volumes, starting with the `declared` moves. No two paths get the same volume.

    A volume stays with its present path. It returns to an earlier one only together with one of its services, as in a reverted commit.
    """
    assigned = dict(declared)

    def assign(path: str, stored: str) -> None:
        if stored not in assigned.values():
            assigned.setdefault(path, stored)

    volumes = sorted(histories.items())
    for stored, history in volumes:
        if history.was_mounted_by(find_users(history.owner, users)):
            assign(history.owner, stored)

    for stored, history in volumes:
        if is_mounted(history.owner, users) and history.owner not in assigned:
            continue
        for path in reversed(history.paths):
            if history.was_mounted_by(users.get(path, ())):
                assign(path, stored)

    for stored, history in volumes:
        assign(history.owner, stored)
    return assigned
