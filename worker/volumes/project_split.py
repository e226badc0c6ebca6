"""Copies a path's files from the volume of `.` to the path's own new volume (common/projectfiles/project_root.py).

The client has seen no application data there, but old tasks keep running during a build and a rolling update. Their changes are therefore
copied whenever a task starts or stops. The originals stay. A file that changed in the new volume is never replaced:
the other version goes to CONFLICTS_NAME. All functions block, and raise OSError.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path

import msgspec

from common.project_paths import CONTENT_NAME, path_below
from common.projectfiles.listing import (
    SQLITE_JOURNAL_SUFFIXES,
    ancestors,
    decode_name,
    encode_name,
    is_placeholder,
    parent_name,
)
from common.projectfiles.merge import DeliveredFiles
from common.projectfiles.tracking import GitStatus
from worker.runtime.syscalls import open_directory, open_regular_file_in_root, syncfs
from worker.volumes.project_content import ROOT, prepare_mount_source
from worker.volumes.project_record import create_file, read_record, write_json, write_record
from worker.volumes.project_tree import ProjectTree, find_status, open_parent, read_json

SPLITS_NAME = "splits.json"  # next to the content of the volume of `.`, so that a restore keeps both consistent
CONFLICTS_NAME = f"{CONTENT_NAME}/.shoal-conflicts"
_SKIPPED_NAMES = ("__pycache__", os.path.basename(CONFLICTS_NAME))
_STAGED_NAME = "split.new"
_JOURNAL_SUFFIXES = (*SQLITE_JOURNAL_SUFFIXES, ".wal")  # the last one is DuckDB's

FileStamp = tuple[int, int]  # size and modification time, which a copy preserves


class PathSplit(msgspec.Struct, frozen=True):
    """Describes a path that has its own volume. `copied` has the application's files as they were copied, by encoded name.

    `set_aside` has the same for their copies in CONFLICTS_NAME.
    """

    path: str
    needs_delivered_files: bool = False
    copied: dict[str, FileStamp] = {}
    set_aside: dict[str, FileStamp] = {}
    is_moved: bool = False  # the volume has another path now, so new files at `path` do not belong to it


class PathSplits(msgspec.Struct, frozen=True):
    """Holds the content of SPLITS_NAME."""

    by_volume: dict[str, PathSplit] = {}


def read_splits(root_volume: Path) -> dict[str, PathSplit]:
    with open_directory(root_volume) as root:
        return (read_json(root, SPLITS_NAME, PathSplits) or PathSplits()).by_volume


def begin_split(root_volume: Path, volume: Path, name: str, split: PathSplit, nested_at: Collection[str] = ()) -> None:
    """Record the split if the volume is new, or first covers its path, as it does after starting on another node.

    `nested_at` lists the paths that it covers in the starting container. Call this before the first delivery.
    """
    if not os.path.lexists(root_volume / CONTENT_NAME):
        return
    if not os.path.lexists(volume / CONTENT_NAME):
        _write_split(root_volume, name, split)
        return

    recorded = read_splits(root_volume).get(name)
    is_moved = split.path not in nested_at
    if nested_at and (recorded is None or (is_moved and not recorded.is_moved)):
        _write_split(root_volume, name, PathSplit(split.path, is_moved=is_moved))


def create_mount_point(root_volume: Path, volume: Path, path: str) -> None:
    """Ignore errors: the runtime reports a mount point that is missing."""
    name = f"{CONTENT_NAME}/{path}"
    with suppress(OSError), open_directory(root_volume) as root, open_directory(volume) as nested:
        is_file = _is_regular_file(nested, CONTENT_NAME)
        prepare_mount_source(root_volume, parent_name(name) if is_file else name, ROOT)
        if not find_status(root, name):
            with open_parent(root, name) as (parent, base):
                os.close(create_file(parent, base))


def copy_split_files(root_volume: Path, volume: Path, name: str) -> list[str]:
    """Apply the changes since the last call. Return the names of the files that have changed in both volumes."""
    split = read_splits(root_volume).get(name)
    if split is None or split.is_moved:
        return []

    with open_directory(root_volume) as source, open_directory(volume) as target:
        copier = _SplitCopier(source, target, split)
        updated = copier.run()
        if updated != split:
            syncfs(target)
            _write_split(root_volume, name, updated)
    return copier.conflicts


def _write_split(root_volume: Path, name: str, split: PathSplit) -> None:
    with open_directory(root_volume) as root:
        write_json(root, SPLITS_NAME, PathSplits({**read_splits(root_volume), name: split}))


class _VolumeFiles:
    """Reads a volume's record only if there are files to compare with it, which is rare."""

    def __init__(self, root: int) -> None:
        self.root = root
        self.tree = ProjectTree(root)

    @cached_property
    def delivered(self) -> DeliveredFiles:
        return read_record(self.root).files

    @cached_property
    def git_status(self) -> GitStatus:
        return GitStatus(self.delivered.manifest)

    def is_as_delivered(self, name: str) -> bool:
        entry = self.delivered.written.get(name)
        return entry is not None and self.tree.has_content(name, entry)


class _SplitCopier:
    """Identifies files by their names in the new volume."""

    def __init__(self, source: int, target: int, split: PathSplit) -> None:
        self._source = _VolumeFiles(source)
        self._target = _VolumeFiles(target)
        self._split = split
        self._statuses = dict(self._walk_source())
        self._copied = {decode_name(name): stamp for name, stamp in split.copied.items()}
        self._set_aside = dict(split.set_aside)
        self.conflicts: list[str] = []

    def run(self) -> PathSplit:
        files = {name: _stamp(status) for name, status in self._statuses.items() if _is_file(name, status)}
        written = {name: files[name] for name in files if not self._source.is_as_delivered(self._source_name(name))}
        self._copy_changes(written)

        if self._split.needs_delivered_files:
            self._copy_delivered_files(sorted(filter(self._is_left_behind, files.keys() - written.keys())))
            self._copy_application_directories()

        self._set_aside_conflicts(files)
        copied = {encode_name(name): stamp for name, stamp in self._copied.items()}
        return PathSplit(self._split.path, copied=copied, set_aside=self._set_aside)

    def _set_aside_conflicts(self, files: dict[str, FileStamp]) -> None:
        """Copy each version once, so that one that the user has deleted does not return."""
        conflicts = set(self.conflicts)
        self._statuses |= {_conflict_name(name): status for name, status in self._statuses.items()}
        for name, stamp in files.items():
            if _without_journal_suffix(name) not in conflicts or self._set_aside.get(encode_name(name)) == stamp:
                continue
            aside = _conflict_name(name)
            if self._can_create(aside) or _is_regular_file(self._target.root, aside):
                self._copy_file(aside)
                self._set_aside[encode_name(name)] = stamp

        for name in map(decode_name, self._split.set_aside):
            if name not in files and name.endswith(_JOURNAL_SUFFIXES):  # an outdated journal would corrupt its database
                _remove_file(self._target.root, _conflict_name(name))
                del self._set_aside[encode_name(name)]

    def _copy_delivered_files(self, names: list[str]) -> None:
        """Record the untracked ones as delivered, so that the checkout that has them can still update them."""
        inherited = {}
        for name in names:
            self._copy_file(name)
            if self._source.git_status.is_untracked(self._source_name(name)):
                inherited[name] = self._source.delivered.written[self._source_name(name)]

        if inherited:
            record = read_record(self._target.root)
            files = record.files._replace(written={**record.files.written, **inherited}, inherited=set(inherited))
            write_record(self._target.root, record._replace(files=files))

    def _copy_changes(self, written: dict[str, FileStamp]) -> None:
        changed = [name for name, stamp in written.items() if stamp != self._copied.get(name)]
        deleted = [name for name in self._copied if name not in self._statuses]
        blocked = [name for name in (*changed, *deleted) if self._has_conflict(name, written)]
        conflicts = set(map(_without_journal_suffix, blocked))
        self.conflicts = sorted(conflicts)

        for name in changed:
            if _without_journal_suffix(name) not in conflicts:
                self._copy_file(name)
                self._copied[name] = written[name]
        for name in deleted:
            if _without_journal_suffix(name) not in conflicts:
                _remove_file(self._target.root, name)
                del self._copied[name]

    def _has_conflict(self, name: str, written: dict[str, FileStamp]) -> bool:
        """Treat a database and its journals as one file, because a mix of two versions is corrupt."""
        database = _without_journal_suffix(name)
        parts = [database + suffix for suffix in ("", *_JOURNAL_SUFFIXES)]
        related = [part for part in parts if part in self._copied or _is_regular_file(self._target.root, part)]
        return not all(self._can_replace(each, written.get(each)) for each in {name, *related})

    def _can_replace(self, name: str, new: FileStamp | None) -> bool:
        status = find_status(self._target.root, name)
        if status is None:
            was_deleted = name in self._copied
            return new is None or (not was_deleted and self._can_create(name))
        if stat.S_ISDIR(status.st_mode):
            return False
        return _stamp(status) in (self._copied.get(name), new) or self._target.is_as_delivered(name)

    def _can_create(self, name: str) -> bool:
        parents = filter(None, (find_status(self._target.root, parent) for parent in ancestors(name)))
        return not find_status(self._target.root, name) and all(stat.S_ISDIR(each.st_mode) for each in parents)

    def _is_left_behind(self, name: str) -> bool:
        """Return whether the new volume lacks a delivered file, although no commit has deleted it."""
        if is_placeholder(name) or not self._can_create(name):
            return False
        if not self._target.delivered.written:  # nothing is sent for the path
            return True
        is_newly_ignored = bool(self._target.git_status.rules.find_root(name))
        return is_newly_ignored or self._source.git_status.is_untracked(self._source_name(name))

    def _copy_application_directories(self) -> None:
        for name, status in self._statuses.items():
            is_missing = stat.S_ISDIR(status.st_mode) and name != CONTENT_NAME and self._can_create(name)
            if is_missing and self._source_name(name) not in self._source.delivered.written:
                self._copy_directory(name)

    def _copy_directory(self, name: str) -> None:
        if not name or find_status(self._target.root, name):
            return
        self._copy_directory(parent_name(name))
        _clear_staged_entry(self._target.root)
        os.mkdir(_STAGED_NAME, dir_fd=self._target.root)
        self._install(name)

    def _copy_file(self, name: str) -> None:
        self._copy_directory(parent_name(name))
        _clear_staged_entry(self._target.root)
        with suppress(FileNotFoundError):  # a running task has deleted it
            self._stage_file(name)
            if not self._overwrite(name):
                self._install(name)

    def _overwrite(self, name: str) -> bool:
        """Try to update an existing file in place. A task that has it open or mounted would keep writing to a replaced one."""
        root = self._target.root
        if not (_is_regular_file(root, name) and _is_regular_file(root, _STAGED_NAME)):
            return False
        try:
            descriptor = _open_for_writing(root, name)
        except OSError as error:
            if error.errno == errno.ETXTBSY:  # a running executable
                return False
            raise

        status = self._statuses[name]
        with open(descriptor, "wb") as file, open(open_regular_file_in_root(root, _STAGED_NAME), "rb") as staged:
            shutil.copyfileobj(staged, file)
            file.truncate()
            os.chown(descriptor, status.st_uid, status.st_gid)
            os.chmod(descriptor, stat.S_IMODE(status.st_mode))
            os.utime(descriptor, ns=(status.st_atime_ns, status.st_mtime_ns))
        _clear_staged_entry(root)
        return True

    def _stage_file(self, name: str) -> None:
        if stat.S_ISLNK(self._statuses[name].st_mode):
            with open_parent(self._source.root, self._source_name(name)) as (parent, base):
                os.symlink(os.readlink(base, dir_fd=parent), _STAGED_NAME, dir_fd=self._target.root)
            return
        with (
            open(open_regular_file_in_root(self._source.root, self._source_name(name)), "rb") as original,
            open(create_file(self._target.root, _STAGED_NAME), "wb") as copy,
        ):
            shutil.copyfileobj(original, copy)
            copy.truncate(self._statuses[name].st_size)  # it must match its stamp, even if the original has grown

    def _install(self, name: str) -> None:
        root = self._target.root
        status = self._statuses[name]
        os.chown(_STAGED_NAME, status.st_uid, status.st_gid, dir_fd=root, follow_symlinks=False)
        if not stat.S_ISLNK(status.st_mode):
            os.chmod(_STAGED_NAME, stat.S_IMODE(status.st_mode), dir_fd=root)
        os.utime(_STAGED_NAME, ns=(status.st_atime_ns, status.st_mtime_ns), dir_fd=root, follow_symlinks=False)
        with open_parent(root, name) as (parent, base):
            os.rename(_STAGED_NAME, base, src_dir_fd=root, dst_dir_fd=parent)

    def _walk_source(self) -> Iterator[tuple[str, os.stat_result]]:
        pending = [CONTENT_NAME]
        while pending:
            name = pending.pop()
            status = find_status(self._source.root, self._source_name(name))
            if status is None:
                continue
            yield name, status
            if stat.S_ISDIR(status.st_mode):
                children = map(os.path.basename, self._source.tree.children(self._source_name(name)))
                pending += (f"{name}/{child}" for child in children if child not in _SKIPPED_NAMES)

    def _source_name(self, name: str) -> str:
        top = CONTENT_NAME if path_below(CONFLICTS_NAME, name) is None else CONFLICTS_NAME
        return f"{CONTENT_NAME}/{self._split.path}{name.removeprefix(top)}"


def _conflict_name(name: str) -> str:
    return CONFLICTS_NAME + name.removeprefix(CONTENT_NAME)


def _is_file(name: str, status: os.stat_result) -> bool:
    if name == CONTENT_NAME:  # an empty file is the new volume's mount point, and a link cannot be mounted
        return stat.S_ISREG(status.st_mode) and status.st_size > 0
    return stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode)


def _is_regular_file(root: int, name: str) -> bool:
    status = find_status(root, name)
    return status is not None and stat.S_ISREG(status.st_mode)


def _without_journal_suffix(name: str) -> str:
    for suffix in _JOURNAL_SUFFIXES:
        if name.endswith(suffix):
            return name.removesuffix(suffix)
    return name


def _stamp(status: os.stat_result) -> FileStamp:
    return status.st_size, status.st_mtime_ns


def _open_for_writing(root: int, name: str) -> int:
    """Stay in the file's directory, so that an application's link cannot redirect the write to the volume's records."""
    with open_parent(root, name) as (parent, base):
        return open_regular_file_in_root(parent, base, os.O_WRONLY)


def _remove_file(root: int, name: str) -> None:
    if find_status(root, name):
        with open_parent(root, name) as (parent, base):
            os.unlink(base, dir_fd=parent)


def _clear_staged_entry(root: int) -> None:
    with suppress(FileNotFoundError, NotADirectoryError):
        os.rmdir(_STAGED_NAME, dir_fd=root)
    _remove_file(root, _STAGED_NAME)
