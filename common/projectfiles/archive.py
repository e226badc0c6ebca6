"""Converts a listing to the tree that becomes its files image."""

from __future__ import annotations

import os
import stat

from common.errors import InvalidArgument
from common.fs.file_tree import LocalTree, TreeEntry
from common.project_paths import CONTENT_NAME
from common.projectfiles.listing import DIRECTORY, SYMLINK, FileEntry, Listing
from common.projectfiles.manifest import MANIFEST_NAME, TRACKING_NAME, FilesManifest

_MAX_MAPPED_ID = 65535  # the highest ID that every user namespace maps
_ROOT = (0, 0)


def listing_to_tree(source: str, listing: Listing, manifest: FilesManifest) -> LocalTree:
    """Return the tree of a listing of `source`. Blocking. Raises InvalidArgument."""
    tree = LocalTree()
    tree.add_generated(MANIFEST_NAME, manifest.encode())
    tree.add_generated(TRACKING_NAME, manifest.tracking.encode())
    add_listing(tree, source, listing, has_owners=manifest.has_owners)
    return tree


def add_listing(tree: LocalTree, source: str, listing: Listing, *, has_owners: bool) -> None:
    root = os.path.realpath(source)
    for name in sorted(listing):
        path = root + name.removeprefix(CONTENT_NAME).replace("/", os.sep)
        tree.add(_to_tree_entry(name, listing[name], path, has_owners), path)


def _to_tree_entry(name: str, entry: FileEntry, path: str, has_owners: bool) -> TreeEntry:
    try:
        status = os.lstat(path)
    except OSError as error:
        if entry.size:
            raise InvalidArgument(f"cannot read {path}: {error.strerror}") from None
        status = None  # a mount point that the project lacks

    uid, gid = _find_owner(status) if status and has_owners else _ROOT
    if entry.kind == DIRECTORY:
        return TreeEntry(name, stat.S_IFDIR | entry.mode, uid=uid, gid=gid)
    if entry.kind == SYMLINK:
        return TreeEntry(name, stat.S_IFLNK | entry.mode, link=entry.content, uid=uid, gid=gid)
    if status is None or not entry.size:  # it may be a mount point, in place of the project's file
        return TreeEntry(name, stat.S_IFREG | entry.mode, uid=uid, gid=gid)

    mtime = int(status.st_mtime)  # web servers derive cache validators from it
    return TreeEntry(name, stat.S_IFREG | entry.mode, entry.size, bytes.fromhex(entry.content), "", mtime, uid, gid)


def _find_owner(status: os.stat_result) -> tuple[int, int]:
    if status.st_uid > _MAX_MAPPED_ID or status.st_gid > _MAX_MAPPED_ID:
        return _ROOT
    return status.st_uid, status.st_gid
