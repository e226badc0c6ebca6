"""Describes the checkout that a files image came from. The image holds this manifest next to its content."""

from __future__ import annotations

import json
import os
import posixpath
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from common.fs.local_files import open_scanned_file
from common.projectfiles.listing import Listing, as_valid_unicode, relative_name

MANIFEST_NAME = "manifest.json"
_IGNORE_FILE = ".gitignore"
_MAX_IGNORE_FILE_SIZE = 1 << 18  # bytes


class FilesManifest(NamedTuple):
    """Holds what a node needs to know besides the files. Images from version 0.2.0 have the defaults.

    - `location`: the path, relative to the root of the repository.
    - `ignore_files`: the text of each `.gitignore` that applies, by its directory relative to that root.
    - `kept`: the encoded names of files and directories that the image lacks, but that are not deleted.
    - `has_owners`: false on macOS and Windows, where Docker lets every user of a container write to a mounted directory.
    """

    location: str = ""
    ignore_files: Mapping[str, str] = {}
    kept: Sequence[str] = ()
    has_owners: bool = True

    def encode(self) -> bytes:
        return json.dumps(self).encode()


def read_ignore_files(path: str, location: str, listing: Listing) -> FilesManifest:
    """Return a manifest with the `.gitignore` files above and inside the project path at `location`. Blocking."""
    source = Path(location)
    root = _find_repository_root(path, source)
    texts = {}
    for directory in _ignore_directories(root, source, listing):
        with suppress(OSError), open(directory / _IGNORE_FILE, "rb", opener=open_scanned_file) as file:
            texts[_relative_to(root, directory)] = file.read(_MAX_IGNORE_FILE_SIZE).decode("utf-8-sig", "replace")
    return FilesManifest(_relative_to(root, source), texts)


def _find_repository_root(path: str, source: Path) -> Path:
    """Return the root of the working tree. In an exported tree, return the directory that contains the project and the path."""
    depth = sum(component not in (".", "..", "~") for component in path.split("/"))
    candidates = [source, *source.parents][min(depth, len(source.parents)) :]
    return next((directory for directory in candidates if os.path.exists(directory / ".git")), candidates[0])


def _ignore_directories(root: Path, source: Path, listing: Listing) -> Iterator[Path]:
    yield from (directory for directory in source.parents if directory.is_relative_to(root))
    for name in listing:
        if name.endswith(f"/{_IGNORE_FILE}"):
            yield source / posixpath.dirname(relative_name(name))


def _relative_to(root: Path, path: Path) -> str:
    return as_valid_unicode("/".join(path.relative_to(root).parts))
