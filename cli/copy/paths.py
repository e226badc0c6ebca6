"""Parses the arguments of `cp` and resolves the destination by Docker's rules, which are those of `cp -a`.

source     target does not exist      target is a file   target is a directory
file       created (error for "t/")   replaced           copied into it
directory  created                    error              copied into it; only its contents for "dir/."
"""

from __future__ import annotations

import os
from typing import NamedTuple

from cli.api.errors import CliError
from common.fs.local_files import to_posix_path


class CopyPath(NamedTuple):
    """Represents a `cp` argument: a path in a container, a local path (`container` is ""), or "-" for a stream."""

    container: str
    path: str

    @property
    def is_stdio(self) -> bool:
        return not self.container and self.path == "-"


class PathExistence(NamedTuple):
    """Records whether a path exists and whether it is a directory."""

    exists: bool
    is_dir: bool = False


class CopyDestination(NamedTuple):
    """Names the directory and file name to copy to. An empty name puts the source's contents directly in the directory."""

    directory: str
    name: str


def parse_copy_path(text: str) -> CopyPath:
    """Parse a `cp` argument. "web:/etc" is in a container; "./a:b", "/a:b", Windows' "C:/a" and paths without a colon are local."""
    if text == "-" or text.startswith(("/", ".")) or os.path.isabs(text) or ":" not in text:
        return CopyPath("", to_posix_path(text))
    container, _, path = text.partition(":")
    return CopyPath(container, path if path.startswith("/") else f"/{path}")


def copies_directory_contents(path: str) -> bool:
    """Return whether the path selects only a directory's contents, as "dir/." and "." do."""
    return path == "." or path.endswith("/.")


def resolve_copy_destination(source: str, is_dir: bool, target: str, kind: PathExistence) -> CopyDestination:
    """Apply the rules in the module docstring. Raises CliError if they forbid the copy."""
    clean = to_posix_path(os.path.normpath(target))
    if kind.exists and kind.is_dir:
        return CopyDestination(clean, "" if is_dir and copies_directory_contents(source) else base_name(source))
    if kind.exists and is_dir:
        raise CliError(f"cannot overwrite file {target} with a directory")
    if not is_dir and target.endswith("/"):
        raise CliError(f"directory {target} does not exist" if not kind.exists else f"{target} is not a directory")
    return CopyDestination(os.path.dirname(clean) or ".", os.path.basename(clean))


def base_name(path: str) -> str:
    """Return the source's name in the target directory: "/a/b/" → "b". "." and ".." are resolved first."""
    name = os.path.basename(os.path.normpath(path))
    return name if name not in (".", "..", "") else os.path.basename(os.path.abspath(path))
