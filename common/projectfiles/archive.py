"""Converts a listing to the tree that becomes its files image."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator

from common.errors import InvalidArgument
from common.fs.file_tree import LocalTree, stream_tar
from common.projectfiles.listing import DIRECTORY, SYMLINK, FileEntry, Listing, relative_name
from common.protocol.content_transfer import TreeEntry


def listing_to_tree(source: str, listing: Listing) -> LocalTree:
    """Return the tree of a listing of `source`. Blocking. Raises InvalidArgument."""
    root = os.path.realpath(source)
    tree = LocalTree()
    for name, entry in sorted(listing.items()):
        path = os.path.normpath(os.path.join(root, relative_name(name)))
        tree.add(_to_tree_entry(name, entry, path), path)
    return tree


def stream_archive(source: str, listing: Listing) -> Iterator[bytes]:
    """Yield the tar archive of a listing of `source`. Blocking. Raises InvalidArgument if a file differs from its entry."""
    tree = listing_to_tree(source, listing)
    yield from stream_tar(tree.entries, tree.read)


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
