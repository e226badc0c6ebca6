"""Decides, file by file, what a delivery does to a volume that the application can also write to.

It compares three versions: the project's, the one that Shoal last wrote, and the volume's. Shoal changes or deletes only files that it
wrote and that are unchanged. Equal content does not make a file Shoal's, because the project may hold a download of it.

A deploy runs the same rules beforehand (`plan_checkout`), and stops if there is a conflict.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple, Protocol

from common.project_paths import CONTENT_NAME, FILES
from common.projectfiles.listing import (
    DIRECTORY,
    EMPTY_FILE,
    FileEntry,
    Listing,
    ancestors,
    decode_name,
    encode_name,
    has_files,
    is_inside_any,
    is_placeholder,
    parent_name,
)
from common.projectfiles.manifest import FOLLOWED_CHECKOUT, FilesManifest
from common.projectfiles.tracking import GitStatus


class DeliveredFiles(NamedTuple):
    """Describes earlier deliveries.

    - `written`: the files that Shoal wrote, as it wrote them.
    - `offered`: the project's last version of files that are the application's.
    - `unverified`: the names in `written` that version 0.2.0 recorded. It also claimed files of the application.
    - `manifest`: that of the last delivery.
    - `inherited`: the untracked files in `written` that came from the volume of `.`. No manifest protects them from a rollback.
    """

    written: Listing = {}
    offered: Listing = {}
    unverified: Collection[str] = ()
    manifest: FilesManifest = FilesManifest()
    inherited: Collection[str] = ()

    def list_protected(self, manifest: FilesManifest) -> set[str]:
        """Return the files and directories that a delivery with `manifest` does not delete."""
        return {*map(decode_name, (*manifest.kept, *manifest.mount_points)), *self.inherited}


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
    kept: list[str] = field(default_factory=list)  # missing from the project, but untracked
    uncommitted: list[str] = field(default_factory=list)  # the files that stay only if Git's history lacks them
    unrecorded: list[str] = field(default_factory=list)  # kept, and a new generation must record them as untracked
    added: list[str] = field(default_factory=list)  # the writes of new untracked files
    replaced: list[str] = field(default_factory=list)  # the writes and removals of another checkout's untracked files
    senders: dict[str, str] = field(default_factory=dict)  # the next `FileTracking.senders`
    unverified: list[str] = field(default_factory=list)  # missing from the project, but possibly the application's


def plan_checkout(
    delivered: DeliveredFiles,
    current: CurrentFiles,
    project: Listing,
    manifest: FilesManifest,
    policy: str,
    *,
    is_read_only: bool = False,
    is_other_directory: bool = False,
) -> MergePlan:
    """Plan the deploy of a checkout, which may lack untracked files or have its own versions of them."""
    planner = _MergePlanner(delivered, current, project, manifest, policy)
    planner.keep_untracked_files(is_read_only, is_other_directory)
    plan = planner.plan()
    planner.compare_senders()
    return plan


def plan_merge(
    delivered: DeliveredFiles, current: CurrentFiles, project: Listing, manifest: FilesManifest, policy: str
) -> MergePlan:
    """Plan the delivery of an image. Its manifest names the files to keep, so a rollback also removes untracked files added since."""
    return _MergePlanner(delivered, current, project, manifest, policy).plan()


class _MergePlanner:
    def __init__(
        self, delivered: DeliveredFiles, current: CurrentFiles, project: Listing, manifest: FilesManifest, policy: str
    ) -> None:
        self._delivered = delivered
        self._current = current
        self._project = project
        self._policy = policy
        self._tracking = manifest.tracking
        self._status = GitStatus(manifest)
        self._former_status = GitStatus(delivered.manifest)
        self._kept = delivered.list_protected(manifest)
        self._formerly_kept = {decode_name(name) for name in delivered.manifest.kept}
        self._missing = sorted(delivered.written.keys() - project.keys())
        self._changed = sorted(name for name, entry in project.items() if entry != self._last_version(name))
        self._removed: set[str] = set()
        self._application_directories: dict[str, bool] = {}
        self._plan = MergePlan()

    def keep_untracked_files(self, is_read_only: bool, is_other_directory: bool) -> None:
        """Keep the untracked files that the checkout lacks, unless it withdrew them from a read-only path or has `content: files`."""
        kept = []
        deleted = []
        for name in filter(self._is_unchanged_file, self._missing):
            if self._is_deletable(name) or (is_read_only and self._is_withdrawn(name, is_other_directory)):
                deleted.append(name)
            else:
                kept.append(name)

        shrinking = {directory for name in deleted for directory in ancestors(name)}
        self._plan.kept = sorted({self._find_missing_root(name, shrinking) for name in kept})
        self._kept.update(self._plan.kept)
        self._plan.unrecorded = [*filter(self._is_unrecorded, kept)]

        unverified = (name for name in deleted if name in self._delivered.unverified)
        self._plan.uncommitted = sorted(name for name in (*kept, *unverified) if not self._status.rules.find_root(name))

    def compare_senders(self) -> None:
        """Find the planned changes to untracked files of other checkouts, and record this checkout as the sender of its own."""
        checkout = self._tracking.checkout
        senders = dict(self._delivered.manifest.tracking.senders)
        for name in self._plan.removals:
            senders.pop(encode_name(name), None)
            if self._is_from_other_checkout(name) and self._is_unchanged_file(name) and self._was_untracked(name):
                self._plan.replaced.append(name)

        for name in filter(self._is_from_other_checkout, self._plan.writes):
            if self._project[name].kind == DIRECTORY or not self._has_new_content(name):
                continue
            is_untracked = self._status.is_untracked(name)
            if is_untracked:
                senders[encode_name(name)] = checkout
            if self._is_unchanged_file(name) and (is_untracked or self._former_status.is_ignored(name)):
                self._plan.replaced.append(name)

        self._plan.replaced.sort()
        self._plan.senders = senders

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
        self._plan.added = [name for name in self._plan.writes if self._is_new_untracked_file(name)]
        return self._plan

    def _plan_removals(self) -> None:
        for name in self._missing:
            if is_inside_any(name, self._kept) or not self._is_unchanged_file(name):
                continue
            if name in self._delivered.unverified and not self._is_in_history(name):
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
        if self._would_join_application_files(name):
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

    def _is_deletable(self, name: str) -> bool:
        if self._tracking.is_missing:
            return (self._is_same_repository or self._is_in_history(name)) and not self._was_untracked(name)
        if not self._was_untracked(name):
            return True
        if self._policy != FILES:
            return False
        root = self._status.rules.find_root(name)
        if not root or not self._is_from_other_checkout(name):
            return True
        # A clone lacks keys, dependencies and uploads altogether, but a build has its own version of `dist`.
        return root in self._changed_directories and not self._has_application_files(parent_name(name))

    def _is_withdrawn(self, name: str, is_other_directory: bool) -> bool:
        """Return whether this checkout delivered an untracked file, and has removed it since."""
        if self._tracking.is_missing:
            return False
        root = self._status.rules.find_root(name)
        if not self._former_status.find_sender(name):  # versions before 0.4.0 identify no checkout
            was_in_this_directory = not is_other_directory and not is_inside_any(name, self._formerly_kept)
            return was_in_this_directory and root in self._changed_directories
        if self._is_from_other_checkout(name):
            return False
        if not root:
            return True

        # `git clean` removes all ignored files, including keys that the services still need.
        directory = root if root in self._project else parent_name(root)
        return directory in self._directories_with_ignored_files

    def _was_untracked(self, name: str) -> bool:
        """Return whether a delivered file that the checkout lacks was untracked, or has been ignored since."""
        if self._status.rules.find_root(name) and not self._former_status.rules.find_root(name):
            return True
        return (self._is_unrecorded(name) or self._former_status.is_untracked(name)) and not self._is_in_history(name)

    def _is_unrecorded(self, name: str) -> bool:
        """Return whether the project is in Git, but the last delivery does not show whether the file was."""
        if self._tracking.untracked is None or (self._tracking.was_clean and self._has_common_files):
            return False
        return self._delivered.manifest.tracking.untracked is None and not self._former_status.is_untracked(name)

    def _is_in_history(self, name: str) -> bool:
        return self._delivered.written[name].content in self._tracking.deleted.get(encode_name(name), ())

    def _is_from_other_checkout(self, name: str) -> bool:
        sender = self._former_status.find_sender(name)
        return not sender or sender != self._tracking.checkout

    def _is_new_untracked_file(self, name: str) -> bool:
        is_new_file = name not in self._delivered.written and self._project[name].kind != DIRECTORY
        return is_new_file and self._status.is_untracked(name)

    def _find_missing_root(self, name: str, excluded: Collection[str]) -> str:
        """Return the outermost directory around `name` that the project lacks, or else `name`."""
        root = name
        for directory in ancestors(name):
            if directory in self._project or directory in excluded:
                break
            root = directory
        return root

    @cached_property
    def _is_same_repository(self) -> bool:
        """Whether this checkout's repository tracked the delivered files. A path can also be a clone of another one."""
        former = self._delivered.manifest.tracking
        if former.untracked is None or self._tracking.untracked is None:
            return False
        if former.checkout == self._tracking.checkout == FOLLOWED_CHECKOUT:
            return True
        if former.repository:
            return former.repository == self._tracking.repository
        return self._tracking.was_clean

    @cached_property
    def _has_common_files(self) -> bool:
        """Without any, the clean deploys may have skipped this path, as they do with a directory of uploads."""
        return has_files({name: entry for name, entry in self._project.items() if name in self._delivered.written})

    @cached_property
    def _changed_directories(self) -> set[str]:
        new_files = (name for name in self._changed if self._has_new_content(name) and not is_placeholder(name))
        return {directory for name in new_files for directory in ancestors(name)}

    @cached_property
    def _directories_with_ignored_files(self) -> set[str]:
        files = (name for name, entry in self._project.items() if entry.kind != DIRECTORY and not is_placeholder(name))
        roots = {self._status.rules.find_root(name) for name in files if self._status.is_untracked(name)} - {""}
        return {root if self._project[root].kind == DIRECTORY else parent_name(root) for root in roots}

    @cached_property
    def _updated_directories(self) -> set[str]:
        """The ignored directories in which this delivery updates a file. `dist/index.html` needs the files that are new with it."""
        updated = (name for name in self._changed if self._has_new_content(name) and self._is_unchanged_file(name))
        directories = {*map(parent_name, updated)} - {""}
        return {directory for directory in directories if self._status.is_ignored(directory, is_directory=True)}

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
        return self._status.is_ignored(name, is_directory=self._project[name].kind == DIRECTORY)

    def _would_join_application_files(self, name: str) -> bool:
        """Return whether an ignored name would be added next to the application's files, as a laptop's cache or test data would."""
        directory = next(filter(self._current.is_directory, ancestors(name)), "")
        if not (directory and self._has_application_files(directory) and self._is_ignored(name)):
            return False
        if directory in self._updated_directories:
            return False
        is_file_in_directory = directory == parent_name(name) and self._project[name].kind != DIRECTORY
        return is_file_in_directory or bool(self._status.rules.find_root(directory, is_directory=True))

    def _has_application_files(self, directory: str) -> bool:
        if directory not in self._application_directories:
            others = (name for name in self._current.children(directory) if name not in self._delivered.written)
            files = (name for name in others if not self._current.is_directory(name))
            self._application_directories[directory] = not all(map(self._is_mount_point, files))
        return self._application_directories[directory]
