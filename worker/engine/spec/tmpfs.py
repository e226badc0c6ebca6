"""Parses the options of --tmpfs and --mount type=tmpfs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from common.errors import InvalidArgument
from common.model.shared import TmpfsOptions

_DEFAULT_OPTIONS = ("noexec", "nosuid", "nodev")
_OPPOSITES = {"exec": "noexec", "suid": "nosuid", "dev": "nodev", "rw": "ro", "atime": "noatime", "async": "sync"}
_FLAGS = {*_OPPOSITES, *_OPPOSITES.values(), "diratime", "nodiratime", "relatime", "norelatime", "strictatime"}
_FLAGS |= {"nostrictatime", "private", "rprivate", "shared", "rshared", "slave", "rslave", "mand", "nomand", "dirsync"}
_VALUE_OPTION_PATTERN = re.compile(
    r"size=\d+[kKmMgG%]?|mode=[0-7]+|nr_inodes=\d+[kKmMgG]?|nr_blocks=\d+[kKmMgG]?|uid=\d+|gid=\d+|mpol=[\w:=,.-]+"
)


def parse_tmpfs_options(text: str) -> tuple[str, ...]:
    """Apply options such as "size=64m,exec" over Docker's defaults. Raises InvalidArgument."""
    return _merge_options(_DEFAULT_OPTIONS, text.split(",") if text else ())


def tmpfs_mount_options(options: TmpfsOptions | None, *, read_only: bool) -> tuple[str, ...]:
    """Convert TmpfsOptions (size in bytes, numeric mode, and [name] or [name, value] entries) to mount options."""
    flags = [*_DEFAULT_OPTIONS, "ro" if read_only else "rw"]
    if options is None:
        return tuple(flags)
    if options.size_bytes < 0:
        raise InvalidArgument(f"invalid tmpfs size {options.size_bytes}")
    if options.size_bytes:
        flags.append(f"size={options.size_bytes}")
    if options.mode:
        flags.append(f"mode={options.mode:o}")
    return _merge_options(flags, ("=".join(pair) for pair in options.options))


def _merge_options(base: Sequence[str], options: Iterable[str]) -> tuple[str, ...]:
    """Append `options` to `base`. Each option removes its opposite from the earlier ones."""
    merged = list(base)
    for option in options:
        if option not in _FLAGS and not _VALUE_OPTION_PATTERN.fullmatch(option):
            raise InvalidArgument(f"invalid tmpfs option [{option!r}]")
        opposite = _OPPOSITES.get(option) or next((o for o, n in _OPPOSITES.items() if n == option), None)
        merged = [other for other in merged if other not in (option, opposite)] + [option]
    return tuple(merged)
