"""Records which of a volume's files Shoal wrote.

    _data/content          the file or directory that containers mount
    _data/delivered.json   the record. It is inside the volume, so replicas, moves and backups keep it with the files
    _data/incoming         the staged files of a delivery, named by number, and its journal

A staged file that has left `incoming` was installed, so the journal shows exactly what an interrupted delivery wrote. All functions block.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from common.project_paths import CONTENT_NAME
from common.projectfiles.listing import (
    DIRECTORY,
    SKIPPED_DIRECTORIES,
    FileEntry,
    Listing,
    decode_listing,
    decode_name,
    encode_listing,
    encode_name,
)
from common.projectfiles.manifest import FilesManifest
from common.projectfiles.merge import DeliveredFiles
from worker.runtime.syscalls import open_directory
from worker.volumes.project_tree import ProjectTree, find_status, open_parent, read_json

RECORD_NAME = "delivered.json"
STAGING_NAME = "incoming"
JOURNAL_NAME = f"{STAGING_NAME}/journal.json"


class StoredDeliveryRecord(msgspec.Struct, frozen=True):
    """Holds the content of RECORD_NAME, with encoded names. Version 0.2.0 writes only `image` and `files`."""

    image: str = ""
    files: dict[str, FileEntry] = {}
    offered: dict[str, FileEntry] = {}
    unverified: list[str] | None = None
    is_complete: bool = True
    checkout_uid: int = 0
    retained: list[str] = []
    has_owners: bool = True
    is_root_only: bool = False
    manifest: FilesManifest = FilesManifest()
    inherited: list[str] = []


class DeliveryJournal(msgspec.Struct, frozen=True):
    """Lists what a delivery is about to do, with encoded names. `writes` is in the order of the staged files."""

    image: str
    writes: dict[str, FileEntry]
    removals: list[str]
    untracked: list[str] = []


class DeliveryRecord(NamedTuple):
    """Describes the last delivery. `checkout_uid` owns the files until a container's user receives them."""

    image: str = ""
    files: DeliveredFiles = DeliveredFiles()
    is_complete: bool = True
    checkout_uid: int = 0
    retained: Sequence[str] = ()  # the encoded names of the files that the last generation without an image kept
    has_owners: bool = True  # false once files from macOS or Windows were delivered as root's
    is_root_only: bool = False  # a container cannot use the files unless root owns them


def read_record(root: int) -> DeliveryRecord:
    """Return the volume's record, including an unfinished delivery. Without a readable one, all files are the application's."""
    stored = read_json(root, RECORD_NAME, StoredDeliveryRecord) or StoredDeliveryRecord()
    journal = read_json(root, JOURNAL_NAME, DeliveryJournal)
    unverified = stored.files if stored.unverified is None else stored.unverified
    try:
        files = DeliveredFiles(
            decode_listing(stored.files),
            decode_listing(stored.offered),
            {*map(decode_name, unverified)},
            stored.manifest,
            {*map(decode_name, stored.inherited)},
        )
        record = DeliveryRecord(
            stored.image,
            files,
            stored.is_complete,
            stored.checkout_uid,
            stored.retained,
            stored.has_owners,
            stored.is_root_only,
        )
        return _apply_journal(root, record, journal) if journal else record
    except ValueError:
        return DeliveryRecord()


def _apply_journal(root: int, record: DeliveryRecord, journal: DeliveryJournal) -> DeliveryRecord:
    written = dict(record.files.written)
    offered = dict(record.files.offered)
    unverified = set(record.files.unverified)
    for name in map(decode_name, journal.removals):
        if find_status(root, name) is None:
            written.pop(name, None)

    for number, (name, entry) in enumerate(decode_listing(journal.writes).items()):
        if find_status(root, f"{STAGING_NAME}/{number}") is not None:
            continue
        if name not in written or written[name].content != entry.content:
            unverified.discard(name)
        written[name] = entry
        offered.pop(name, None)

    # The manifest does not describe the files that this delivery has added.
    manifest = record.files.manifest
    added = {*map(encode_name, written.keys() - record.files.written.keys())}.intersection(journal.untracked)
    manifest = manifest._replace(kept=[*manifest.kept, *sorted(added)])
    files = DeliveredFiles(written, offered, unverified, manifest, record.files.inherited)
    return record._replace(image=journal.image, files=files, is_complete=False)


def write_record(root: int, record: DeliveryRecord) -> None:
    stored = StoredDeliveryRecord(
        image=record.image,
        files=encode_listing(record.files.written),
        offered=encode_listing(record.files.offered),
        unverified=sorted(encode_name(name) for name in record.files.unverified if name in record.files.written),
        is_complete=record.is_complete,
        checkout_uid=record.checkout_uid,
        retained=list(record.retained),
        has_owners=record.has_owners,
        is_root_only=record.is_root_only,
        manifest=record.files.manifest,
        inherited=sorted(map(encode_name, record.files.inherited)),
    )
    write_json(root, RECORD_NAME, stored)


def write_journal(root: int, image: str, writes: Listing, removals: Sequence[str], untracked: Sequence[str]) -> None:
    journal = DeliveryJournal(
        image, encode_listing(writes), [*map(encode_name, removals)], [*map(encode_name, untracked)]
    )
    write_json(root, JOURNAL_NAME, journal)


def write_json(root: int, name: str, value: msgspec.Struct) -> None:
    """Replace a file atomically and durably."""
    with open_parent(root, name) as (parent, base):
        temporary = f"{base}.new"
        with suppress(FileNotFoundError):
            os.unlink(temporary, dir_fd=parent)
        with open(create_file(parent, temporary), "wb") as file:
            file.write(msgspec.json.encode(value))
            file.flush()
            os.fsync(file.fileno())
        os.rename(temporary, base, src_dir_fd=parent, dst_dir_fd=parent)
        os.fsync(parent)


def create_file(directory: int, name: str) -> int:
    return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600, dir_fd=directory)


def has_application_data(directory: Path) -> bool:
    """Return whether the application has created, changed or deleted a file."""
    with open_directory(directory) as root:
        written = {name: entry for name, entry in read_record(root).files.written.items() if entry.kind != DIRECTORY}
        if any(name not in written for name in list_nonempty_files(root)):
            return True
        tree = ProjectTree(root)
        return not all(tree.has_content(name, entry) for name, entry in written.items())


def list_nonempty_files(root: int) -> Iterator[str]:
    """Yield the names of the volume's files. Empty ones hold no data, and runtimes create them as mount points."""
    status = find_status(root, CONTENT_NAME)
    if status is None:
        return
    if not stat.S_ISDIR(status.st_mode):
        if status.st_size:
            yield CONTENT_NAME
        return
    for directory, subdirectories, files, descriptor in os.fwalk(CONTENT_NAME, dir_fd=root):
        subdirectories[:] = [name for name in subdirectories if name not in SKIPPED_DIRECTORIES]
        for name in files:
            with suppress(FileNotFoundError):
                if os.stat(name, dir_fd=descriptor, follow_symlinks=False).st_size:
                    yield f"{directory}/{name}"
