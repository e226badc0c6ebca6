"""Delivers a project's files to the volume of a writable project path. common/projectfiles/merge.py decides which ones.

New files are staged and flushed before any of them is moved into place, so a full disk changes nothing. All functions block, and raise
OSError.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from common.project_paths import AUTOMATIC, CONTENT_NAME, DATA, SEED
from common.projectfiles.listing import DIRECTORY, SYMLINK, FileEntry, Listing, has_files, scan_path
from common.projectfiles.merge import MergePlan, plan_merge
from worker.runtime.syscalls import open_directory, open_regular_file_in_root, open_without_symlinks, syncfs
from worker.volumes.project_record import (
    RECORD_NAME,
    DeliveryRecord,
    encode_record,
    find_application_changes,
    find_status,
    open_parent,
    read_record,
)

_STAGING_NAME = "incoming"
# Images that start as root often switch to another user without changing the owner of their data directory.
_EMPTY_DIRECTORY_MODE = 0o777


class Owner(NamedTuple):
    uid: int
    gid: int


ROOT = Owner(0, 0)


def delivered_image(volume: Path) -> str:
    with open_directory(volume) as root:
        return read_record(root).image


def check_delivery(volume: Path, project: Listing) -> MergePlan:
    """Return what a delivery without a content policy would do."""
    with open_directory(volume) as root:
        return _plan_delivery(root, read_record(root), project, AUTOMATIC)


def deliver_files(volume: Path, image: str, image_root: Path, policy: str, owner: Owner) -> MergePlan:
    """Apply the files of `image`, which is mounted at `image_root`, except for those in conflict. Return the plan.

    `owner` gets the content if it is new. Other files take the owner of the file that they replace, or of their directory.
    """
    project = _scan_image(image_root)
    with open_directory(volume) as root, open_directory(image_root) as source, _staging_directory(root) as staging:
        record = read_record(root)
        plan = _plan_delivery(root, record, project, policy)
        removed = set(plan.removals)
        files = {name: entry for name, entry in record.files.items() if name not in removed}
        # Equal content does not transfer ownership: the project may hold a download of the application's file.
        files |= {name: project[name] for name in plan.writes if name in files or not find_status(root, name)}

        for number, name in enumerate(plan.writes):
            _stage_file(source, name, project[name], staging, str(number))
        with open(_create_file(staging, RECORD_NAME), "wb") as file:
            file.write(encode_record(DeliveryRecord(image, files)))
        syncfs(root)

        for name in reversed(plan.removals):
            _remove(root, name)
        is_skeleton = not has_files(project)
        for number, name in enumerate(plan.writes):
            entry = project[name]
            if entry.kind == DIRECTORY:
                _install_directory(root, name, _EMPTY_DIRECTORY_MODE if is_skeleton else entry.mode, owner)
            else:
                _install_file(root, name, staging, str(number), owner)
        os.rename(RECORD_NAME, RECORD_NAME, src_dir_fd=staging, dst_dir_fd=root)
        os.fsync(root)
    return plan


def prepare_mount_source(volume: Path, subpath: str, writer: Owner) -> None:
    """Create the directory that a container mounts if it is missing, and let the container's user write to it.

    `writer` is ROOT for a read-only mount. The first other user receives the delivered files, which root can still write to.
    """
    with open_directory(volume) as root:
        _create_directories(root, subpath, writer)
        status = find_status(root, CONTENT_NAME)
        if writer.uid == ROOT.uid or status is None or status.st_uid != ROOT.uid:
            return
        for name in (*read_record(root).files, subpath, CONTENT_NAME):
            with suppress(OSError), open_parent(root, name) as (parent, base):
                if os.stat(base, dir_fd=parent, follow_symlinks=False).st_uid == ROOT.uid:
                    os.chown(base, *writer, dir_fd=parent, follow_symlinks=False)


def _plan_delivery(root: int, record: DeliveryRecord, project: Listing, policy: str) -> MergePlan:
    application = find_application_changes(root, record, project)
    is_empty = not application.has_data and not any(entry.size for entry in record.files.values())
    if policy in (DATA, SEED) and not is_empty:
        return MergePlan(writes=[], removals=[], kept=[], conflicts=[])
    return plan_merge(record.files, project, application, policy)


def _scan_image(image_root: Path) -> Listing:
    content = image_root / CONTENT_NAME
    if content.is_symlink():  # a user can push any image, and a scan follows this one link
        raise OSError(f"{CONTENT_NAME} is a symlink in the image")
    return scan_path(str(content)).listing


@contextmanager
def _staging_directory(root: int) -> Iterator[int]:
    shutil.rmtree(_STAGING_NAME, ignore_errors=True, dir_fd=root)
    os.mkdir(_STAGING_NAME, 0o700, dir_fd=root)
    staging = open_without_symlinks(root, _STAGING_NAME, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield staging
    finally:
        os.close(staging)
        shutil.rmtree(_STAGING_NAME, ignore_errors=True, dir_fd=root)


def _create_file(directory: int, name: str) -> int:
    return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600, dir_fd=directory)


def _stage_file(source: int, name: str, entry: FileEntry, staging: int, staged_name: str) -> None:
    if entry.kind == DIRECTORY:
        return
    if entry.kind == SYMLINK:
        os.symlink(entry.content, staged_name, dir_fd=staging)
        return
    with open(open_regular_file_in_root(source, name), "rb") as original:
        modified_at = os.fstat(original.fileno()).st_mtime_ns
        with open(_create_file(staging, staged_name), "wb") as copy:
            shutil.copyfileobj(original, copy)
            copy.flush()
            os.fchmod(copy.fileno(), entry.mode)
            os.utime(copy.fileno(), ns=(modified_at, modified_at))


def _install_file(root: int, name: str, staging: int, staged_name: str, default_owner: Owner) -> None:
    owner = _choose_owner(root, name, default_owner)
    _create_directories(root, name.rpartition("/")[0], owner)
    os.chown(staged_name, *owner, dir_fd=staging, follow_symlinks=False)
    with open_parent(root, name) as (parent, base):
        with suppress(FileNotFoundError, NotADirectoryError):
            os.rmdir(base, dir_fd=parent)
        os.rename(staged_name, base, src_dir_fd=staging, dst_dir_fd=parent)


def _install_directory(root: int, name: str, mode: int, default_owner: Owner) -> None:
    owner = _choose_owner(root, name, default_owner)
    status = find_status(root, name)
    if status is not None and not stat.S_ISDIR(status.st_mode):
        _remove(root, name)
    _create_directories(root, name, owner)
    _set_directory_attributes(root, name, mode, owner)


def _choose_owner(root: int, name: str, default: Owner) -> Owner:
    """Return the owner of `name`, or of its nearest ancestor that exists."""
    while name:
        if status := find_status(root, name):
            return Owner(status.st_uid, status.st_gid)
        name = name.rpartition("/")[0]
    return default


def _create_directories(root: int, name: str, owner: Owner) -> None:
    if not name or find_status(root, name) is not None:
        return
    _create_directories(root, name.rpartition("/")[0], owner)
    with open_parent(root, name) as (parent, base), suppress(FileExistsError):
        os.mkdir(base, dir_fd=parent)
    _set_directory_attributes(root, name, _EMPTY_DIRECTORY_MODE, owner)


def _set_directory_attributes(root: int, name: str, mode: int, owner: Owner) -> None:
    descriptor = open_without_symlinks(root, name, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fchown(descriptor, *owner)
        os.fchmod(descriptor, mode)
    finally:
        os.close(descriptor)


def _remove(root: int, name: str) -> None:
    """Remove a file, or a directory if it is empty."""
    status = find_status(root, name)
    if status is None:
        return
    with open_parent(root, name) as (parent, base):
        if stat.S_ISDIR(status.st_mode):
            with suppress(OSError):
                os.rmdir(base, dir_fd=parent)
        else:
            os.unlink(base, dir_fd=parent)
