"""Decides which volume holds each project path.

Nested paths share the volume of the outermost writable one, so renames and hard links between them work as on one disk. Existing
volumes take precedence over the compose file: adding or removing a mount never hides data behind a new, empty volume.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from common.project_paths import path_below


class VolumeLayout:
    """Assigns paths to volumes. A volume is identified by its root, the path that it holds.

    `existing` lists the roots of the volumes that exist. `configured` lists the paths that have settings of their own.
    `separate` lists those that do not fall into an existing outer volume, because it has no data of theirs.
    """

    def __init__(
        self, writable: Iterable[str], existing: Collection[str], configured: Collection[str], separate: Collection[str]
    ) -> None:
        self._existing = existing
        self._separate = separate
        self._roots: set[str] = set()
        for path in sorted(writable, key=_depth):
            self._roots.add(self._choose_root(path, is_configured=path in configured))

    def _choose_root(self, path: str, *, is_configured: bool) -> str:
        existing = nearest_ancestor(path, self._existing)
        if existing and path not in self._separate:
            return existing
        ancestor = nearest_ancestor(path, self._roots)
        # A mount of the whole project holds source code, and the directories inside it that are mounted separately hold data.
        if not ancestor or ancestor == "." or is_configured:
            return path
        return ancestor

    def find_root(self, path: str) -> str:
        """Return the root of the volume that holds the path, or "" if the path is only read."""
        unmounted = [root for root in self._existing if root != "."]
        return nearest_ancestor(path, [*self._roots, *unmounted])

    def nested_roots(self, path: str) -> dict[str, str]:
        """Map the roots of the volumes inside `path` to their relative paths. A mount of `path` includes those volumes."""
        relative_paths = {root: path_below(path, root) for root in sorted({*self._roots, *self._existing}, key=_depth)}
        return {root: relative for root, relative in relative_paths.items() if relative}


def nearest_ancestor(path: str, candidates: Iterable[str]) -> str:
    """Return the innermost candidate that is or contains `path`, or ""."""
    ancestors = (candidate for candidate in candidates if path_below(candidate, path) is not None)
    return max(ancestors, key=_depth, default="")


def _depth(path: str) -> tuple[int, str]:
    return 0 if path == "." else path.count("/") + 1, path
