"""Decides, file by file, what a delivery does to a volume that the application can also write to.

It compares three versions: the project's, the one that Shoal last wrote, and the volume's. Shoal changes or deletes only files that it
wrote and that are unchanged. Equal content does not make a file Shoal's, because the project may hold a download of it.

A deploy runs the same rules beforehand (`plan_checkout`), and stops if there is a conflict.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from common.project_paths import CONTENT_NAME, FILES
from common.projectfiles.gitignore import IgnoreRules
from common.projectfiles.listing import (
    DIRECTORY,
    EMPTY_FILE,
    FileEntry,
    Listing,
    ancestors,
    decode_name,
    is_inside_any,
    is_placeholder,
    parent_name,
)
from common.projectfiles.manifest import FilesManifest


class DeliveredFiles(NamedTuple):
    """Describes earlier deliveries.

    - `written`: the files that Shoal wrote, as it wrote them.
    - `offered`: the project's last version of files that are the application's.
    - `unverified`: the names in `written` that version 0.2.0 recorded. It also claimed files of the application.
    """

    written: Listing = {}
    offered: Listing = {}
    unverified: Collection[str] = ()


class CurrentFiles(Protocol):
    """Reads what a path holds now. No method follows a symlink."""

    def exists(self, name: str) -> bool: ...

    def is_directory(self, name: str) -> bool: ...

    def has_content(self, name: str, entry: FileEntry) -> bool: ...

    def children(self, name: str) -> Iterable[str]: ...


@dataclass
class MergePlan:
    """Lists names in sorted order."""

    writes: list[str] = field(default_factory=list)
    removals: list[str] = field(default_factory=list)
    conflicts: list[str] = field(default_factory=list)  # the application's version differs from the project's new one
    overwrites: list[str] = field(default_factory=list)  # the conflicts that `content: files` turns into writes
    skipped: list[str] = field(
        default_factory=list
    )  # ignored by Git, and would replace or join the application's files
    equal: list[str] = field(default_factory=list)  # the application's, and the project now has a copy
    kept: list[str] = field(default_factory=list)  # missing from the project, but ignored by Git
    unverified: list[str] = field(default_factory=list)  # missing from the project, but possibly the application's


def plan_checkout(
    delivered: DeliveredFiles, current: CurrentFiles, project: Listing, manifest: FilesManifest, policy: str
) -> MergePlan:
    """Plan the deploy of a checkout, which may lack files that Git ignores."""
    planner = _MergePlanner(delivered, current, project, manifest, policy)
    planner.keep_ignored_files()
    return planner.plan()


def plan_merge(
    delivered: DeliveredFiles, current: CurrentFiles, project: Listing, manifest: FilesManifest, policy: str
) -> MergePlan:
    """Plan the delivery of an image. Its manifest names the files to keep, so a rollback also removes ignored files added since."""
    return _MergePlanner(delivered, current, project, manifest, policy).plan()


class _MergePlanner:
    def __init__(
        self, delivered: DeliveredFiles, current: CurrentFiles, project: Listing, manifest: FilesManifest, policy: str
    ) -> None:
        self._delivered = delivered
        self._current = current
        self._project = project
        self._policy = policy
        self._ignored = IgnoreRules(manifest)
        self._kept = {decode_name(name) for name in manifest.kept}
        self._missing = sorted(delivered.written.keys() - project.keys())
        self._changed = sorted(name for name, entry in project.items() if entry != self._last_version(name))
        self._removed: set[str] = set()
        self._application_directories: dict[str, bool] = {}
        self._plan = MergePlan()

    def keep_ignored_files(self) -> None:
        """Keep the missing files that Git ignores, except for stale output in an ignored directory that was built again."""
        new_files = (name for name in self._changed if self._has_new_content(name) and not is_placeholder(name))
        rebuilt = {directory for name in new_files for directory in ancestors(name)}
        kept = set()
        for name in filter(self._is_unchanged_file, self._missing):
            root = self._ignored.find_root(name)
            is_stale = root in rebuilt and not self._has_application_files(parent_name(name))
            if root and not is_stale:
                kept.add(name if root in self._project else root)
        self._plan.kept = sorted(kept)
        self._kept |= kept

    def plan(self) -> MergePlan:
        self._plan_removals()
        for name in self._changed:
            if self._is_below_application_file(name):
                self._plan_collision(name, can_overwrite=False)
            elif self._project[name].kind == DIRECTORY:
                self._plan_directory(name)
            else:
                self._plan_file(name)
        self._plan.removals = sorted(self._removed)
        return self._plan

    def _plan_removals(self) -> None:
        for name in self._missing:
            if is_inside_any(name, self._kept) or not self._is_unchanged_file(name):
                continue
            if name in self._delivered.unverified:
                self._plan.unverified.append(name)
            else:
                self._removed.add(name)

        # Git does not track empty directories, so a directory is removed only with its last file.
        emptied = {directory for name in self._removed for directory in ancestors(name)}
        for name in reversed(self._missing):
            if name in emptied and self._becomes_empty(name):
                self._removed.add(name)

    def _plan_directory(self, name: str) -> None:
        if self._current.is_directory(name):
            if name in self._delivered.written:
                self._plan.writes.append(name)
        elif not self._current.exists(name):
            self._plan_addition(name)
        elif self._is_unchanged_file(name) and name not in self._delivered.unverified:
            self._removed.add(name)
            self._plan.writes.append(name)
        else:
            self._plan_collision(name, can_overwrite=False)

    def _plan_file(self, name: str) -> None:
        if self._is_unchanged_file(name):
            self._plan.writes.append(name)
        elif not self._has_new_content(name):
            return  # only the mode differs, as it does between checkouts with different umasks
        elif not self._current.exists(name) or self._is_mount_point(name):
            self._plan_addition(name)
        elif not self._current.is_directory(name):
            self._plan_application_file(name)
        elif self._becomes_empty(name):
            self._removed.add(name)
            self._plan.writes.append(name)
        else:
            self._plan_collision(name, can_overwrite=False)

    def _plan_application_file(self, name: str) -> None:
        if not self._is_ignored(name) and self._current.has_content(name, self._project[name]):
            self._plan.equal.append(name)
        else:
            self._plan_collision(name, can_overwrite=True)

    def _plan_addition(self, name: str) -> None:
        directory = next(filter(self._current.is_directory, ancestors(name)), "")
        if directory and self._has_application_files(directory) and self._is_ignored_in(directory, name):
            self._plan.skipped.append(name)
        else:
            self._plan.writes.append(name)

    def _plan_collision(self, name: str, *, can_overwrite: bool) -> None:
        if self._is_ignored(name):
            self._plan.skipped.append(name)
        elif can_overwrite and self._policy == FILES:
            self._plan.overwrites.append(name)
            self._plan.writes.append(name)
        else:
            self._plan.conflicts.append(name)

    def _last_version(self, name: str) -> FileEntry | None:
        return self._delivered.written.get(name) or self._delivered.offered.get(name)

    def _has_new_content(self, name: str) -> bool:
        before = self._last_version(name)
        return self._project[name].content != (before.content if before else "")

    def _is_unchanged_file(self, name: str) -> bool:
        entry = self._delivered.written.get(name)
        return entry is not None and entry.kind != DIRECTORY and self._current.has_content(name, entry)

    def _is_mount_point(self, name: str) -> bool:
        """Return whether it is an empty file that Shoal did not write. Runtimes create those to mount a file on."""
        return name not in self._delivered.written and self._current.has_content(name, EMPTY_FILE)

    def _is_below_application_file(self, name: str) -> bool:
        outer = next(filter(self._current.exists, ancestors(name)), "")
        return bool(outer) and not self._current.is_directory(outer) and outer not in self._removed

    def _becomes_empty(self, directory: str) -> bool:
        return self._removed.issuperset(self._current.children(directory))

    def _is_ignored(self, name: str) -> bool:
        if name == CONTENT_NAME and self._policy == FILES:  # the setting names this very file
            return False
        return bool(self._ignored.find_root(name, is_directory=self._project[name].kind == DIRECTORY))

    def _is_ignored_in(self, directory: str, name: str) -> bool:
        """Return whether an ignored name joins `directory`. A new ignored directory in a tracked one, such as `dist`, does not."""
        if directory == parent_name(name) and self._project[name].kind != DIRECTORY:
            return self._is_ignored(name)
        return bool(self._ignored.find_root(directory, is_directory=True))

    def _has_application_files(self, directory: str) -> bool:
        if directory not in self._application_directories:
            others = (name for name in self._current.children(directory) if name not in self._delivered.written)
            files = (name for name in others if not self._current.is_directory(name))
            self._application_directories[directory] = not all(map(self._is_mount_point, files))
        return self._application_directories[directory]
