"""Records what a remote `shoal watch` replaces in a volume or a host directory, and restores it.

    journal.json   for each synced name, its original state and the states that syncs have given it
    DIGEST         the content of an original file

The journal is written before a sync changes anything. A name is restored only while it is in a state that a sync gave it, so whatever
the application has written since stays. No path is resolved through a symlink. All functions block, and raise OSError.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from common.projectfiles.listing import (
    DIRECTORY,
    SYMLINK,
    FileEntry,
    ancestors,
    decode_name,
    encode_name,
    format_digest,
    parent_name,
)
from worker.runtime.syscalls import open_directory, open_regular_file_in_root, syncfs
from worker.volumes.project_record import create_file, write_json
from worker.volumes.project_tree import ProjectTree, find_status, open_parent, open_subdirectory, read_json

JOURNAL_DIRECTORY = "synced"
REGULAR_FILE = "file"
_JOURNAL_NAME = "journal.json"
_TEMPORARY_NAME = ".shoal-restoring"


class FileState(NamedTuple):
    """Identifies what a name holds. `content` is the digest of a regular file, or the encoded target of a symlink.

    A regular file's `mtime`, in seconds, distinguishes a synced file from one that the application wrote with the same content.
    """

    kind: str
    content: str = ""
    mtime: int = 0

    def has_content_of(self, other: FileState) -> bool:
        return (self.kind, self.content) == (other.kind, other.content)


ABSENT = FileState("absent")
_SPECIAL_FILE = FileState("special")


class SyncedFile(msgspec.Struct):
    """Describes one name. The owner, mode and time are those of the original."""

    original: FileState
    synced: list[FileState] = []
    uid: int = 0
    gid: int = 0
    mode: int = 0
    mtime_ns: int = 0


class SyncJournal(msgspec.Struct):
    """`versions` holds the version of each service whose tasks received the files. `files` has encoded names."""

    versions: dict[str, str] = {}
    files: dict[str, SyncedFile] = {}


class JournaledDirectory(NamedTuple):
    """Locates a directory that containers mount, and the one that holds its JOURNAL_DIRECTORY, which they cannot see."""

    data: Path
    journal_parent: Path

    @property
    def journal(self) -> Path:
        return self.journal_parent / JOURNAL_DIRECTORY


def read_journal(journal_parent: Path) -> SyncJournal:
    with open_directory(journal_parent) as parent:
        return read_json(parent, f"{JOURNAL_DIRECTORY}/{_JOURNAL_NAME}", SyncJournal) or SyncJournal()


def record_sync(directory: JournaledDirectory, changes: Mapping[str, FileState], service: str, version: str) -> None:
    """Save what `changes` will replace. They map names below the data directory to their next states."""
    directory.journal.mkdir(0o700, parents=True, exist_ok=True)
    journal = read_journal(directory.journal_parent)
    journal.versions[service] = version

    with (
        open_directory(directory.data) as root,
        open_directory(directory.journal_parent) as parent,
        open_subdirectory(parent, JOURNAL_DIRECTORY) as store,
    ):
        for name, state in _with_implied_changes(root, changes).items():
            _record_change(root, store, journal, name, state)
        write_json(store, _JOURNAL_NAME, journal)


def _with_implied_changes(root: int, changes: Mapping[str, FileState]) -> dict[str, FileState]:
    """Add the missing parents that a sync creates, and the contents of the directories that it removes."""
    implied: dict[str, FileState] = {}
    for name, state in changes.items():
        if state != ABSENT:
            missing = (parent for parent in ancestors(name) if find_status(root, parent) is None)
            implied |= dict.fromkeys(missing, FileState(DIRECTORY))
        if state.kind != DIRECTORY:
            implied |= dict.fromkeys(_list_descendants(ProjectTree(root), name), ABSENT)
    return {**implied, **changes}


def _list_descendants(tree: ProjectTree, name: str) -> Iterator[str]:
    pending = [name]
    while pending:
        directory = pending.pop()
        if tree.is_directory(directory):
            children = tree.children(directory)
            pending += children
            yield from children


def _record_change(root: int, store: int, journal: SyncJournal, name: str, state: FileState) -> None:
    current = _read_state(root, name)
    if current == _SPECIAL_FILE:
        return

    entry = journal.files.get(encode_name(name))
    # Another node that shares the directory may have synced `state` already.
    if entry is None or current not in (entry.original, *entry.synced, state):
        entry = _describe_original(root, name, current)
        journal.files[encode_name(name)] = entry

    if current.kind == REGULAR_FILE and current.has_content_of(entry.original) and not current.has_content_of(state):
        entry.original = entry.original._replace(content=_save_content(root, name, store))
    if state not in entry.synced:
        entry.synced.append(state)


def _describe_original(root: int, name: str, state: FileState) -> SyncedFile:
    status = find_status(root, name)
    if status is None:
        return SyncedFile(ABSENT)
    return SyncedFile(state, [], status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode), status.st_mtime_ns)


def _read_state(root: int, name: str) -> FileState:
    status = find_status(root, name)
    if status is None:
        return ABSENT
    if stat.S_ISDIR(status.st_mode):
        return FileState(DIRECTORY)
    if stat.S_ISLNK(status.st_mode):
        with open_parent(root, name) as (parent, base):
            return FileState(SYMLINK, encode_name(os.readlink(base, dir_fd=parent)))
    if not stat.S_ISREG(status.st_mode):
        return _SPECIAL_FILE
    return FileState(REGULAR_FILE, _digest_file(root, name), int(status.st_mtime))


def _digest_file(root: int, name: str) -> str:
    with open(open_regular_file_in_root(root, name), "rb") as file:
        return format_digest(hashlib.file_digest(file, "sha256"))


def _save_content(root: int, name: str, store: int) -> str:
    """Copy a file into the journal's directory, and return the digest of the copy."""
    _copy_to_temporary_file(root, name, store)
    digest = _digest_file(store, _TEMPORARY_NAME)
    os.rename(_TEMPORARY_NAME, digest, src_dir_fd=store, dst_dir_fd=store)
    return digest


def _copy_to_temporary_file(source_root: int, name: str, directory: int, metadata: SyncedFile | None = None) -> None:
    _remove_temporary_file(directory)
    with (
        open(open_regular_file_in_root(source_root, name), "rb") as source,
        open(create_file(directory, _TEMPORARY_NAME), "wb") as copy,
    ):
        shutil.copyfileobj(source, copy)
        copy.flush()
        if metadata:
            _set_metadata(copy.fileno(), metadata)
        os.fsync(copy.fileno())


def _remove_temporary_file(directory: int) -> None:
    with suppress(FileNotFoundError):
        os.unlink(_TEMPORARY_NAME, dir_fd=directory)


def _set_metadata(descriptor: int, entry: SyncedFile) -> None:
    os.fchown(descriptor, entry.uid, entry.gid)
    os.fchmod(descriptor, entry.mode)
    os.utime(descriptor, ns=(entry.mtime_ns, entry.mtime_ns))


def _find_restorable(root: int, journal: SyncJournal) -> dict[str, SyncedFile]:
    entries = {decode_name(name): entry for name, entry in journal.files.items()}
    return {name: entry for name, entry in entries.items() if _read_state(root, name) in entry.synced}


def restore_originals(directory: JournaledDirectory) -> None:
    """Undo the recorded syncs, and delete the journal. An interrupted call can be repeated."""
    journal = read_journal(directory.journal_parent)
    with (
        open_directory(directory.data) as root,
        open_directory(directory.journal_parent) as parent,
        open_subdirectory(parent, JOURNAL_DIRECTORY) as store,
    ):
        restorable = _find_restorable(root, journal)
        other_kinds = [
            name for name, entry in restorable.items() if _read_state(root, name).kind != entry.original.kind
        ]
        for name in other_kinds:
            restorable[name].synced.append(ABSENT)  # as it is between the two passes
        write_json(store, _JOURNAL_NAME, journal)

        for name in sorted(other_kinds, reverse=True):
            _remove_synced(root, name, restorable[name])
        for name in sorted(restorable):
            _put_back(root, store, name, restorable[name])

        syncfs(root)
        os.unlink(_JOURNAL_NAME, dir_fd=store)
        shutil.rmtree(JOURNAL_DIRECTORY, dir_fd=parent)


def _remove_synced(root: int, name: str, entry: SyncedFile) -> None:
    """Remove a file, or a directory in which the application has no files."""
    tree = ProjectTree(root)
    if not tree.exists(name) or _read_state(root, name) not in entry.synced:
        return
    with open_parent(root, name) as (parent, base):
        if not tree.is_directory(name):
            os.unlink(base, dir_fd=parent)
        elif not tree.children(name):
            os.rmdir(base, dir_fd=parent)


def _put_back(root: int, store: int, name: str, entry: SyncedFile) -> None:
    current = _read_state(root, name)
    original = entry.original
    if current not in entry.synced:  # tasks that are still running can write at any time
        return

    is_blocked = current.kind not in (ABSENT.kind, original.kind)
    if original == ABSENT or is_blocked or not ProjectTree(root).is_directory(parent_name(name) or "."):
        return

    with open_parent(root, name) as (parent, base):
        if original.kind == DIRECTORY:
            with suppress(FileExistsError):
                os.mkdir(base, 0o700, dir_fd=parent)
            with open_subdirectory(parent, base) as directory:
                _set_metadata(directory, entry)
        elif original.kind == SYMLINK:
            _remove_temporary_file(parent)
            os.symlink(decode_name(original.content), _TEMPORARY_NAME, dir_fd=parent)
            os.chown(_TEMPORARY_NAME, entry.uid, entry.gid, dir_fd=parent, follow_symlinks=False)
            os.rename(_TEMPORARY_NAME, base, src_dir_fd=parent, dst_dir_fd=parent)
        elif current.has_content_of(original):
            with open(open_regular_file_in_root(parent, base), "rb") as file:
                _set_metadata(file.fileno(), entry)
        else:
            _copy_to_temporary_file(store, original.content, parent, entry)
            os.rename(_TEMPORARY_NAME, base, src_dir_fd=parent, dst_dir_fd=parent)


class RestoredProjectTree(ProjectTree):
    """Shows a project volume as it will be once its syncs are undone, which happens before any delivery."""

    def __init__(self, root: int, journal: SyncJournal) -> None:
        super().__init__(root)
        self._originals = {name: entry.original for name, entry in _find_restorable(root, journal).items()}

    def exists(self, name: str) -> bool:
        if name not in self._originals:
            return super().exists(name)
        return self._originals[name] != ABSENT or self.is_directory(name)

    def is_directory(self, name: str) -> bool:
        if name not in self._originals:
            return super().is_directory(name)
        if self._originals[name].kind == DIRECTORY:
            return True
        return super().is_directory(name) and bool(self.children(name))  # the application's files keep it

    def has_content(self, name: str, entry: FileEntry) -> bool:
        if name not in self._originals:
            return super().has_content(name, entry)
        if entry.kind == SYMLINK:
            return self._originals[name] == FileState(SYMLINK, encode_name(entry.content))
        return self._originals[name].has_content_of(FileState(REGULAR_FILE, entry.content))

    def children(self, name: str) -> list[str]:
        present = super().children(name) if super().is_directory(name) else []
        restored = (other for other in self._originals if parent_name(other) == name)
        return [child for child in dict.fromkeys((*present, *restored)) if self.exists(child)]
