"""Delivers a project's files to the volume of a writable project path. common/projectfiles/merge.py decides which ones.

New files are staged and flushed before any of them is moved into place, so a full disk changes nothing. All functions block, and raise
OSError.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from common.project_paths import CONTENT_NAME, DATA, SEED
from common.projectfiles.listing import (
    DIRECTORY,
    SYMLINK,
    FileEntry,
    Listing,
    encode_name,
    has_files,
    is_inside_any,
    parent_name,
)
from common.projectfiles.manifest import FilesManifest
from common.projectfiles.merge import DeliveredFiles, MergePlan, plan_merge
from common.projectfiles.subtree import select_entries, select_manifest
from common.projectfiles.tracking import GitStatus
from worker.runtime.syscalls import lstat_without_symlinks, open_directory, open_regular_file_in_root, syncfs
from worker.volumes.project_index import list_image
from worker.volumes.project_record import (
    JOURNAL_NAME,
    STAGING_NAME,
    DeliveryRecord,
    create_file,
    list_nonempty_files,
    read_record,
    write_journal,
    write_record,
)
from worker.volumes.project_tree import (
    ProjectTree,
    find_status,
    open_parent,
    open_subdirectory,
    read_manifest,
)

# Images that start as root often switch to another user without changing the owner of their data directory.
_EMPTY_DIRECTORY_MODE = 0o777


class Owner(NamedTuple):
    uid: int
    gid: int


ROOT = Owner(0, 0)


def is_delivered(volume: Path, image: str) -> bool:
    with open_directory(volume) as root:
        record = read_record(root)
    return record.is_complete and record.image == image


def deliver_files(
    volume: Path, image: str, image_root: Path, policy: str, writer: Owner, subpath: str = ""
) -> MergePlan:
    """Apply the files of `image`, which is mounted at `image_root`, except for those in conflict. Return the plan.

    `writer` is the container's user, or ROOT for a read-only mount. `subpath` selects a part of the image.
    """
    project = list_image(image_root)
    manifest = read_manifest(image_root)
    with open_directory(volume) as root, open_directory(image_root) as source:
        _clear_staging(root)
        record = read_record(root)
        is_resumed = record.image == image and not record.is_complete
        if policy in (DATA, SEED) and not is_resumed and any(list_nonempty_files(root)):
            write_record(root, record._replace(image=image, is_complete=True))
            return MergePlan()
        if not subpath:
            return _Delivery(root, source, project, manifest, policy, writer).run(image, record)

        top = f"{CONTENT_NAME}/{subpath}"
        manifest = select_manifest(manifest, subpath)
        if top in project and project[top].kind != SYMLINK:
            return _Delivery(root, source, select_entries(project, top), manifest, policy, writer, top).run(
                image, record
            )
        return _withdraw_files(root, image, manifest, record)


def _withdraw_files(root: int, image: str, manifest: FilesManifest, record: DeliveryRecord) -> MergePlan:
    """Remove the delivered, unchanged files that `manifest` does not keep. The path itself stays, because it is mounted."""
    if not ProjectTree(root).is_directory(CONTENT_NAME):
        write_record(root, record._replace(image=image, is_complete=True))
        return MergePlan()

    # An unchanged entry is not written, so nothing is read from the source.
    written = record.files.written
    project = {name: entry for name, entry in written.items() if name == CONTENT_NAME and entry.kind == DIRECTORY}
    return _Delivery(root, root, project, manifest, "", ROOT).run(image, record)


def deliver_no_files(volume: Path, *, is_rollback: bool) -> None:
    """Apply a generation without an image. A deploy leaves all files, and a rollback removes those that were delivered since."""
    if is_delivered(volume, ""):
        return
    with open_directory(volume) as root:
        _clear_staging(root)
        record = read_record(root)
        written = record.files.written
        if is_rollback and ProjectTree(root).is_directory(CONTENT_NAME):
            _withdraw_files(root, "", FilesManifest(kept=record.retained), record)
        else:
            retained = [encode_name(name) for name, entry in written.items() if entry.kind != DIRECTORY]
            write_record(root, record._replace(image="", is_complete=True, retained=retained))


class _Delivery:
    def __init__(
        self,
        root: int,
        source: int,
        project: Listing,
        manifest: FilesManifest,
        policy: str,
        writer: Owner,
        top: str = CONTENT_NAME,
    ) -> None:
        self._top = top  # the name of the volume's content in the image
        self._root = root
        self._source = source
        self._project = project
        self._manifest = manifest
        self._policy = policy
        self._writer = writer
        self._tree = ProjectTree(root)
        self._checkout_owner = self._owner_in_image(CONTENT_NAME)
        self._opens_directories = not has_files(project) or not (manifest.has_owners or policy == SEED)

    def run(self, image: str, record: DeliveryRecord) -> MergePlan:
        plan = plan_merge(record.files, self._tree, self._project, self._manifest, self._policy)
        if self._policy == SEED and CONTENT_NAME not in plan.writes and self._tree.is_directory(CONTENT_NAME):
            _set_directory_attributes(
                self._root, CONTENT_NAME, self._directory_mode(CONTENT_NAME), self._choose_owner(CONTENT_NAME)
            )
        if self._policy != SEED and self._writer.uid == ROOT.uid and not self._tree.exists(CONTENT_NAME):
            write_record(self._root, record._replace(checkout_uid=self._checkout_owner.uid))

        os.mkdir(STAGING_NAME, 0o700, dir_fd=self._root)
        with open_subdirectory(self._root, STAGING_NAME) as staging:
            self._stage(image, plan, staging)
            self._apply(plan, staging)
        syncfs(self._root)

        record = read_record(self._root)
        if not (self._manifest.has_owners or record.checkout_uid):  # owners from an earlier checkout stay
            record = record._replace(has_owners=False)
        write_record(self._root, record._replace(files=self._settle_ownership(record.files, plan), is_complete=True))
        _remove_staging(self._root)
        return plan

    def _stage(self, image: str, plan: MergePlan, staging: int) -> None:
        writes = {name: self._project[name] for name in plan.writes}
        try:
            for number, (name, entry) in enumerate(writes.items()):
                _stage_file(self._source, self._name_in_image(name), entry, staging, str(number))
            syncfs(self._root)
            write_journal(self._root, image, writes, plan.removals, plan.added)
        except OSError:
            _remove_staging(self._root)
            raise

    def _apply(self, plan: MergePlan, staging: int) -> None:
        """Move the files into place. Other tasks may be running, so each file is checked once more."""
        for name in reversed(plan.removals):
            if self._tree.is_directory(name):
                _remove_empty_directory(self._root, name)
            elif not self._tree.was_written_since_read(name):
                _remove_file(self._root, name)

        for number, name in enumerate(plan.writes):
            owner = self._choose_owner(name)
            if self._project[name].kind == DIRECTORY:
                _create_directories(self._root, name, owner)
                _set_directory_attributes(self._root, name, self._directory_mode(name), owner)
                os.rmdir(str(number), dir_fd=staging)
            elif self._tree.was_written_since_read(name):
                plan.conflicts.append(name)
            else:
                _install_file(self._root, name, staging, str(number), owner)

    def _settle_ownership(self, files: DeliveredFiles, plan: MergePlan) -> DeliveredFiles:
        """Give up the files that are the application's from now on."""
        if self._policy == SEED:
            return DeliveredFiles(offered=self._project)
        kept = files.list_protected(self._manifest).union(plan.unverified)
        offered = {name: entry for name, entry in files.offered.items() if name in self._project}
        offered |= {name: self._project[name] for name in plan.equal}
        retained = (name for name in files.written if name in self._project or is_inside_any(name, kept))
        written = {name: files.written[name] for name in retained if name not in offered}
        status = GitStatus(self._manifest)
        inherited = [name for name in files.inherited if name not in self._project or status.is_untracked(name)]
        return DeliveredFiles(written, offered, files.unverified, self._manifest, inherited)

    def _directory_mode(self, name: str) -> int:
        return _EMPTY_DIRECTORY_MODE if self._opens_directories else self._project[name].mode

    def _choose_owner(self, name: str) -> Owner:
        """Keep the owner of seeded files, and of those that were given to another user than the rest of the path.

        Other files take the owner of the file that they replace, or of their directory, because each checkout has a different one.
        """
        original = self._owner_in_image(name)
        if self._policy == SEED or original.uid not in (self._checkout_owner.uid, ROOT.uid):
            return original
        default = original if self._writer.uid == ROOT.uid else self._writer
        inherited = _find_nearest_owner(self._root, name, default)
        return inherited if original.gid == self._checkout_owner.gid else Owner(inherited.uid, original.gid)

    def _owner_in_image(self, name: str) -> Owner:
        status = lstat_without_symlinks(self._source, self._name_in_image(name))
        return Owner(status.st_uid, status.st_gid)

    def _name_in_image(self, name: str) -> str:
        return self._top + name.removeprefix(CONTENT_NAME)


def prepare_mount_source(volume: Path, subpath: str, writer: Owner) -> None:
    """Create the directory that a container mounts if it is missing, and let the container's user write to it.

    `writer` is ROOT for a read-only mount. The first other user receives the delivered files, which root can still write to.
    """
    with open_directory(volume) as root:
        _create_directories(root, subpath, writer)
        status = find_status(root, CONTENT_NAME)
        if writer.uid == ROOT.uid or status is None:
            return
        record = read_record(root)
        if status.st_uid not in (ROOT.uid, record.checkout_uid):
            return

        change_owner(root, {*record.files.written, *record.files.offered, subpath}, status.st_uid, writer)
        if record.checkout_uid:
            write_record(root, record._replace(checkout_uid=ROOT.uid))


def change_owner(root: int, names: set[str], old_uid: int, owner: Owner) -> None:
    """Give `owner` the path itself, and those of the named files that belong to `old_uid`."""
    for name in sorted({*names, CONTENT_NAME}, reverse=True):  # the path is last, so an interrupted change is repeated
        with suppress(OSError), open_parent(root, name) as (parent, base):
            if os.stat(base, dir_fd=parent, follow_symlinks=False).st_uid == old_uid:
                os.chown(base, *owner, dir_fd=parent, follow_symlinks=False)


def _clear_staging(root: int) -> None:
    """Record what an interrupted delivery wrote, and discard the rest."""
    if find_status(root, JOURNAL_NAME):
        write_record(root, read_record(root))
    _remove_staging(root)


def _remove_staging(root: int) -> None:
    # The journal is first: with it, a missing staged file counts as installed.
    with suppress(FileNotFoundError), open_parent(root, JOURNAL_NAME) as (staging, base):
        os.unlink(base, dir_fd=staging)
        os.fsync(staging)
    shutil.rmtree(STAGING_NAME, ignore_errors=True, dir_fd=root)


def _stage_file(source: int, name: str, entry: FileEntry, staging: int, staged_name: str) -> None:
    if entry.kind == DIRECTORY:
        os.mkdir(staged_name, dir_fd=staging)
        return
    if entry.kind == SYMLINK:
        os.symlink(entry.content, staged_name, dir_fd=staging)
        return
    with open(open_regular_file_in_root(source, name), "rb") as original:
        modified_at = os.fstat(original.fileno()).st_mtime_ns
        with open(create_file(staging, staged_name), "wb") as copy:
            shutil.copyfileobj(original, copy)
            copy.flush()
            os.fchmod(copy.fileno(), entry.mode)
            os.utime(copy.fileno(), ns=(modified_at, modified_at))


def _install_file(root: int, name: str, staging: int, staged_name: str, owner: Owner) -> None:
    _create_directories(root, parent_name(name), owner)
    os.chown(staged_name, *owner, dir_fd=staging, follow_symlinks=False)
    with open_parent(root, name) as (parent, base):
        os.rename(staged_name, base, src_dir_fd=staging, dst_dir_fd=parent)


def _find_nearest_owner(root: int, name: str, default: Owner) -> Owner:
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
    with open_subdirectory(root, name) as descriptor:
        os.fchown(descriptor, *owner)
        os.fchmod(descriptor, mode)


def _remove_file(root: int, name: str) -> None:
    with suppress(FileNotFoundError), open_parent(root, name) as (parent, base):
        os.unlink(base, dir_fd=parent)


def _remove_empty_directory(root: int, name: str) -> None:
    with suppress(OSError), open_parent(root, name) as (parent, base):
        os.rmdir(base, dir_fd=parent)
