"""Looks up what a manifest records about a file: whether Git tracks it, and which checkout sent it."""

from __future__ import annotations

from common.projectfiles.gitignore import IgnoreRules
from common.projectfiles.listing import ancestors, decode_name, encode_name, is_inside_any
from common.projectfiles.manifest import FilesManifest


class GitStatus:
    """Classifies the files of one generation. Without information from Git, every file that is not ignored counts as tracked."""

    def __init__(self, manifest: FilesManifest) -> None:
        self.rules = IgnoreRules(manifest)
        self._tracking = manifest.tracking
        self._untracked = {*map(decode_name, manifest.tracking.untracked or ()), *map(decode_name, manifest.kept)}

    def is_untracked(self, name: str, *, is_directory: bool = False) -> bool:
        if is_inside_any(name, self._untracked):
            return True
        return self._tracking.untracked is None and bool(self.rules.find_root(name, is_directory=is_directory))

    def is_ignored(self, name: str, *, is_directory: bool = False) -> bool:
        """Return whether Git ignores the file. Ignore rules do not apply to tracked files."""
        is_untracked = self.is_untracked(name, is_directory=is_directory)
        return is_untracked and bool(self.rules.find_root(name, is_directory=is_directory))

    def find_sender(self, name: str) -> str:
        """Return the ID of the checkout that delivered an untracked file, or "" if a version before 0.4.0 did."""
        encoded = encode_name(name)
        senders = self._tracking.senders
        return next((senders[each] for each in (encoded, *ancestors(encoded)) if each in senders), "")
