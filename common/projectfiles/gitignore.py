"""Matches the names of a listing against the `.gitignore` files of its checkout."""

from __future__ import annotations

import re
from contextlib import suppress

from common.projectfiles.listing import ancestors, as_valid_unicode, parent_name, relative_name
from common.projectfiles.manifest import FilesManifest


class IgnoreRules:
    def __init__(self, manifest: FilesManifest) -> None:
        self._manifest = manifest
        self._patterns: dict[str, list[tuple[re.Pattern[str], bool]]] = {}
        self._directory_roots: dict[str, str] = {}

    def find_root(self, name: str, *, is_directory: bool = False) -> str:
        """Return the outermost ignored name that is or contains `name`, or "" if Git does not ignore it."""
        path = f"{self._manifest.location}/{as_valid_unicode(relative_name(name))}".strip("/")
        parent = parent_name(name)
        if parent:
            if parent not in self._directory_roots:
                self._directory_roots[parent] = self.find_root(parent, is_directory=True)
            if root := self._directory_roots[parent]:
                return root
        elif any(self._matches(outer, is_directory=True) for outer in ancestors(path)):
            return name
        return name if path and self._matches(path, is_directory=is_directory) else ""

    def _matches(self, path: str, *, is_directory: bool) -> bool:
        """Apply the last matching pattern of the innermost file that has one."""
        for directory in (*ancestors(path), ""):
            relative = path.removeprefix(f"{directory}/")
            for pattern, ignores in reversed(self._patterns_of(directory)):
                if pattern.search(relative) or (is_directory and pattern.search(f"{relative}/")):
                    return ignores
        return False

    def _patterns_of(self, directory: str) -> list[tuple[re.Pattern[str], bool]]:
        if directory not in self._patterns:
            self._patterns[directory] = _compile(self._manifest.ignore_files.get(directory, ""))
        return self._patterns[directory]


def _compile(text: str) -> list[tuple[re.Pattern[str], bool]]:
    """Return each pattern, and whether it ignores or re-includes. RE2 matches a user's pattern in linear time."""
    if not text:
        return []
    import re2  # imported lazily: most daemons never need these
    from pathspec.patterns.gitignore.spec import GitIgnoreSpecPattern

    patterns = []
    for line in text.splitlines():
        with suppress(ValueError, re2.error):  # Git skips invalid patterns too
            expression, ignores = GitIgnoreSpecPattern.pattern_to_regex(line)
            if expression is not None:
                patterns.append((re2.compile(_without_descendants(expression)), bool(ignores)))
    return patterns


def _without_descendants(expression: str) -> str:
    """Stop a directory's pattern from matching its contents: `!logs/` does not re-include what `*.log` ignores."""
    if expression.endswith("/"):  # `logs/**` matches the contents, and not the directory
        return f"{expression}."
    return expression.replace("(?P<ps_d>/)", "/$")
