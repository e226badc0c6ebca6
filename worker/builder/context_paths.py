"""Determines statically which context paths a Dockerfile reads, so that the client can skip the rest."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from common.errors import ShoalError
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.parse import parse_dockerfile
from worker.builder.download import is_url

# Excludes variables, quotes, escapes, and characters that clients' patterns interpret differently from COPY.
_SIMPLE_PATH = re.compile(r"[\w@+=~./*?-]+", re.ASCII)
_WILDCARD = re.compile(r"[*?]")
_MAX_PATHS = 100  # they are sent as headers, and clients match each against every file


def referenced_context_paths(dockerfile: str) -> tuple[str, ...] | None:
    """Return the context-relative paths that the Dockerfile reads, or None if it could read any path.

    Only a path's last component can contain wildcards. ONBUILD triggers of base images may read additional paths.
    """
    try:
        paths = {_transfer_path(source) for source in _context_sources(parse_dockerfile(dockerfile).instructions)}
    except ShoalError:
        return None  # the build will report the error
    return None if "" in paths or len(paths) > _MAX_PATHS else tuple(sorted(paths))


def traverses_symlink(directory: Path, paths: Sequence[str]) -> bool:
    """Return whether any path traverses a symbolic link, whose target may not have been transferred. Blocks."""
    for path in paths:
        parts = path.split("/")
        for depth in range(1, len(parts) + 1):
            if any(entry.is_symlink() for entry in _expand_wildcard(directory.joinpath(*parts[:depth]))):
                return True
    return False


def _expand_wildcard(path: Path) -> Iterator[Path]:
    return path.parent.glob(path.name) if _WILDCARD.search(path.name) else iter([path])


def _context_sources(instructions: Sequence[ins.Instruction]) -> Iterator[str]:
    for instruction in instructions:
        if isinstance(instruction, ins.Copy) and not instruction.origin:
            yield from (
                source for source in instruction.sources if not is_url(source) and not instruction.find_heredoc(source)
            )
        elif isinstance(instruction, ins.Run):
            yield from (mount.source for mount in instruction.mounts if mount.kind == "bind" and not mount.origin)


def _transfer_path(source: str) -> str:
    """Return the path to transfer for a source, or "" for the whole context."""
    if not _SIMPLE_PATH.fullmatch(source) or any(len(part) > 63 for part in source.split("/")):
        return ""
    parts = posixpath.normpath(f"/{source}").strip("/").split("/")
    for number, part in enumerate(parts):
        if _WILDCARD.search(part) and (number < len(parts) - 1 or "**" in part):
            return "/".join(parts[:number])
    return "/".join(parts)
