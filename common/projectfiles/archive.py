"""Converts a listing to the tree that becomes its files image."""

from __future__ import annotations

import os
import stat

from common.errors import InvalidArgument
from common.fs.file_tree import LocalTree, TreeEntry
from common.projectfiles.listing import DIRECTORY, SYMLINK, FileEntry, Listing, relative_name
from common.projectfiles.manifest import MANIFEST_NAME, TRACKING_NAME, FilesManifest

_MAX_MAPPED_ID = 65535  # the highest ID that every user namespace maps


def listing_to_tree(source: str, listing: Listing, manifest: FilesManifest) -> LocalTree:
    """Return the tree of a listing of `source`. Blocking. Raises InvalidArgument."""
    tree = LocalTree()
    tree.add_generated(MANIFEST_NAME, manifest.encode())
    tree.add_generated(TRACKING_NAME, manifest.tracking.encode())
    add_listing(tree, source, listing, has_owners=manifest.has_owners)
    return tree


def add_listing(tree: LocalTree, source: str, listing: Listing, *, has_owners: bool) -> None:
    root = os.path.realpath(source)
    for name, entry in sorted(listing.items()):
        path = os.path.normpath(os.path.join(root, relative_name(name)))
        tree_entry = _to_tree_entry(name, entry, path)
        tree.add(_with_owner(tree_entry, path) if has_owners else tree_entry, path)


def _with_owner(entry: TreeEntry, path: str) -> TreeEntry:
    try:
        status = os.lstat(path)
    except OSError:  # a mount point that the project lacks
        return entry
    if max(status.st_uid, status.st_gid) > _MAX_MAPPED_ID:
        return entry
    return entry._replace(uid=status.st_uid, gid=status.st_gid)


def _to_tree_entry(name: str, entry: FileEntry, path: str) -> TreeEntry:
    if entry.kind == DIRECTORY:
        return TreeEntry(name, stat.S_IFDIR | entry.mode)
    if entry.kind == SYMLINK:
        return TreeEntry(name, stat.S_IFLNK | entry.mode, link=entry.content)
    if not entry.size:  # it may be a mount point, in place of the project's file
        return TreeEntry(name, stat.S_IFREG | entry.mode)

    try:
        mtime = int(os.lstat(path).st_mtime)  # web servers derive cache validators from it
    except OSError as error:
        raise InvalidArgument(f"cannot read {path}: {error.strerror}") from None
    return TreeEntry(name, stat.S_IFREG | entry.mode, entry.size, bytes.fromhex(entry.content), mtime=mtime)
