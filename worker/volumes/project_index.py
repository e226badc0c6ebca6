"""Indexes the files of a files image, so that a small change to a large path neither stores nor reads the other files again.

An image has one or two layers. The first has all files and INDEX_NAME. The second has the files that have changed since, and
CHANGES_NAME. A deletion or a large change starts a new first layer. An image without an index is scanned. All functions block.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Annotated

import msgspec

from common.fs.file_tree import LocalTree, TreeEntry, stream_tar, stream_tar_members
from common.project_paths import CONTENT_NAME
from common.projectfiles.listing import (
    DIRECTORY,
    EMPTY_FILE,
    SYMLINK,
    FileEntry,
    Listing,
    ancestors,
    classify_content,
    decode_listing,
    encode_name,
)
from worker.runtime.syscalls import open_directory
from worker.volumes.project_tree import find_status, read_json, scan_image

INDEX_NAME = "index.json"
CHANGES_NAME = "changes.json"
_MAX_CHANGED_SHARE = 0.1  # of the entries and of the bytes, in a second layer
_WHITEOUT_PREFIX = "/.wh."  # a layer cannot hold a file with such a name
_VALID_NAME = re.compile(rf"{CONTENT_NAME}(/(?!\.\.?(/|\Z))[^/\0]+){{0,255}}")

ReadContent = Callable[[TreeEntry], Iterable[bytes]]


class IndexedFile(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Holds an encoded FileEntry and the file's owner."""

    kind: str
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o1777)]
    size: int
    content: str
    uid: int
    gid: int


FileIndex = dict[str, IndexedFile]  # by encoded name


def list_image(image_root: Path) -> Listing:
    """Return the image's files. Users can push any image, so open them only without following symlinks. Raises OSError."""
    base, changes = _read_indexes(image_root)
    index = base | changes
    if CONTENT_NAME not in index or not all(map(_is_valid_file, index, index.values())):
        return scan_image(image_root)

    encoded = {name: FileEntry(file.kind, file.mode, file.size, file.content) for name, file in index.items()}
    try:
        return decode_listing(encoded)
    except ValueError:
        return scan_image(image_root)


def select_changed_entries(image_root: Path, entries: Sequence[TreeEntry]) -> list[TreeEntry]:
    """Return the entries that turn the image's first layer into this tree, or none if the tree needs a new first layer."""
    base, earlier_changes = _read_indexes(image_root)
    by_name = {encode_name(entry.name): entry for entry in entries}
    if not base or not base.keys() <= by_name.keys():
        return []

    changed = {name for name, entry in by_name.items() if not _is_same_file(base.get(name), entry)}
    changed.update(earlier_changes)  # a reverted file must not get its older mtime back, which caches compare
    changed.update([directory for name in changed for directory in ancestors(name)])
    selected = [entry for name, entry in by_name.items() if name in changed]

    has_few_entries = len(selected) <= len(entries) * _MAX_CHANGED_SHARE
    has_few_bytes = _total_size(selected) <= _total_size(entries) * _MAX_CHANGED_SHARE
    return selected if has_few_entries and has_few_bytes else []


def stream_indexed_layer(entries: Sequence[TreeEntry], read: ReadContent, index_name: str) -> Iterator[bytes]:
    """Yield a tar archive of the entries, followed by their index."""
    kinds: dict[bytes, str] = {}  # by digest

    def read_and_classify(entry: TreeEntry) -> Iterator[bytes]:
        for chunk in read(entry):
            if entry.digest not in kinds:
                kinds[entry.digest] = classify_content(chunk)
            yield chunk

    yield from stream_tar_members(entries, read_and_classify)

    index = {encode_name(entry.name): _describe_entry(entry, kinds) for entry in entries if _is_listed(entry)}
    generated = LocalTree()
    generated.add_generated(index_name, msgspec.json.encode(index))
    yield from stream_tar(generated.entries, generated.read)


def _read_indexes(image_root: Path) -> tuple[FileIndex, FileIndex]:
    """Return the indexes of the two layers. Both are empty if one cannot be read."""
    with open_directory(image_root) as root:
        base = read_json(root, INDEX_NAME, FileIndex)
        changes = read_json(root, CHANGES_NAME, FileIndex) if find_status(root, CHANGES_NAME) else {}
    if base is None or changes is None:
        return {}, {}
    return base, changes


def _is_valid_file(name: str, file: IndexedFile) -> bool:
    return _VALID_NAME.fullmatch(name) is not None and "\0" not in file.content


def _is_listed(entry: TreeEntry) -> bool:
    return entry.name.partition("/")[0] == CONTENT_NAME and _WHITEOUT_PREFIX not in entry.name


def _is_same_file(file: IndexedFile | None, entry: TreeEntry) -> bool:
    return file is not None and file == _describe_entry(entry, {entry.digest: file.kind})


def _describe_entry(entry: TreeEntry, kinds: dict[bytes, str]) -> IndexedFile:
    if entry.size:
        kind = kinds[entry.digest]
        content = entry.digest.hex()
    elif stat.S_ISDIR(entry.mode):
        kind = DIRECTORY
        content = ""
    elif stat.S_ISLNK(entry.mode):
        kind = SYMLINK
        content = encode_name(entry.link)
    else:
        kind = EMPTY_FILE.kind
        content = EMPTY_FILE.content
    return IndexedFile(kind, stat.S_IMODE(entry.mode), entry.size, content, entry.uid, entry.gid)


def _total_size(entries: Iterable[TreeEntry]) -> int:
    return sum(entry.size for entry in entries)
