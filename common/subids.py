"""`--userns-remap`: which users of the machine the users of containers are, by /etc/subuid and /etc/subgid as Docker reads them."""

from __future__ import annotations

import grp
import pwd
from pathlib import Path
from typing import NamedTuple

from common.errors import InvalidArgument

DEFAULT, DOCKER_REMAP_USER = "default", "dockremap"
SUBID_COUNT = 1 << 16  # ids that a container has: 0 to 65535
FALLBACK_SUBID = 0x70000000  # from here on nobody gives ids to users, services or other containers
_FILES = Path("/etc/subuid"), Path("/etc/subgid")


class Subids(NamedTuple):
    """Root of a container is the machine's user `uid` and group `gid`, and so on for `COUNT` ids."""

    uid: int
    gid: int


def resolve_subids(setting: str, files: tuple[Path, Path] = _FILES) -> Subids | None:
    """None where containers share the machine's users. USER, USER:GROUP, by name or number, or "default". Raises InvalidArgument.

    For "default" the user `dockremap` counts where it has ids, else a range that nobody uses.
    """
    if not setting:
        return None
    user, _, group = (DOCKER_REMAP_USER if setting == DEFAULT else setting).partition(":")
    names = _aliases(user, pwd.getpwnam, pwd.getpwuid), _aliases(group or user, grp.getgrnam, grp.getgrgid)
    found = [_first_range_start(file, known) for file, known in zip(files, names, strict=True)]
    if found[0] is None and found[1] is None and setting == DEFAULT:
        return Subids(FALLBACK_SUBID, FALLBACK_SUBID)
    for begin, file, name in zip(found, files, (user, group or user), strict=True):
        if begin is None:
            raise InvalidArgument(
                f"userns-remap {setting!r}: {name} has no {SUBID_COUNT} ids in {file}: add a line like {name}:100000:{SUBID_COUNT}, or use default"
            )
    return Subids(found[0] or 0, found[1] or 0)


def _aliases(text: str, by_name: object, by_number: object) -> set[str]:
    """The ways in which the files may call somebody."""
    try:
        found = by_number(int(text)) if text.isdecimal() else by_name(text)  # type: ignore[operator]
    except KeyError:
        return {text}
    return {found[0], str(found[2]), text}


def _first_range_start(file: Path, names: set[str]) -> int | None:
    """Where the first range of theirs begins that is long enough."""
    lines = file.read_text().splitlines() if file.exists() else []
    for line in lines:
        name, _, numbers = line.partition(":")
        begin, _, count = numbers.partition(":")
        if name in names and begin.isdecimal() and count.isdecimal() and int(count) >= SUBID_COUNT:
            return int(begin)
    return None
