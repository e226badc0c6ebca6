"""Resolves `--userns-remap` to subordinate ID ranges, reading /etc/subuid and /etc/subgid as Docker does."""

from __future__ import annotations

import grp
import pwd
from pathlib import Path
from typing import NamedTuple

from common.errors import InvalidArgument

DEFAULT, DOCKER_REMAP_USER = "default", "dockremap"
SUBID_COUNT = 1 << 16  # a container has the IDs 0 to 65535
FALLBACK_SUBID = 0x70000000  # start of a range not assigned to users, services or other containers
_FILES = Path("/etc/subuid"), Path("/etc/subgid")


class Subids(NamedTuple):
    """Holds the host `uid` and `gid` that a container's root maps to. Each is the start of a range of `SUBID_COUNT` IDs."""

    uid: int
    gid: int


def resolve_subids(setting: str, files: tuple[Path, Path] = _FILES) -> Subids | None:
    """Resolve USER or USER:GROUP (by name or number) or `default`. Return None if remapping is off. Raises InvalidArgument.

    `default` uses the ranges of the user `dockremap` if it has any, and otherwise an unassigned range.
    """
    if not setting:
        return None
    user, _, group = (DOCKER_REMAP_USER if setting == DEFAULT else setting).partition(":")
    names = _aliases(user, pwd.getpwnam, pwd.getpwuid), _aliases(group or user, grp.getgrnam, grp.getgrgid)
    starts = [_first_range_start(file, aliases) for file, aliases in zip(files, names, strict=True)]
    if starts[0] is None and starts[1] is None and setting == DEFAULT:
        return Subids(FALLBACK_SUBID, FALLBACK_SUBID)
    for start, file, name in zip(starts, files, (user, group or user), strict=True):
        if start is None:
            raise InvalidArgument(
                f"userns-remap {setting!r}: {name} has no range of {SUBID_COUNT} IDs in {file}: add a line such as "
                f"{name}:100000:{SUBID_COUNT}, or use default"
            )
    return Subids(starts[0] or 0, starts[1] or 0)


def _aliases(text: str, by_name: object, by_number: object) -> set[str]:
    """Return the name and number by which the files may refer to a user or group."""
    try:
        entry = by_number(int(text)) if text.isdecimal() else by_name(text)  # type: ignore[operator]
    except KeyError:
        return {text}
    return {entry[0], str(entry[2]), text}


def _first_range_start(file: Path, names: set[str]) -> int | None:
    """Return the start of the first sufficiently large range for any of `names`."""
    lines = file.read_text().splitlines() if file.exists() else []
    for line in lines:
        name, _, numbers = line.partition(":")
        start, _, count = numbers.partition(":")
        if name in names and start.isdecimal() and count.isdecimal() and int(count) >= SUBID_COUNT:
            return int(start)
    return None
