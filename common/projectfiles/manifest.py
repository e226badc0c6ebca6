"""Describes the checkout that a files image came from. The image holds this manifest next to its content."""

from __future__ import annotations

import json
import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from common.fs.local_files import open_scanned_file
from common.fs.local_git import find_work_tree
from common.fs.textfiles import decode_unicode
from common.projectfiles.listing import as_valid_unicode, relative_name

MANIFEST_NAME = "manifest.json"
TRACKING_NAME = "tracking.json"  # separate, because version 0.3.0 rejects a manifest with more fields
FOLLOWED_CHECKOUT = "followed"
# Marks an entry of `FileTracking.untracked` that matches no file. Earlier versions would reject another field.
_REPOSITORY_PREFIX = "repository:"
_MOUNT_POINT_PREFIX = "mount:"  # likewise, in `FilesManifest.kept`
_IGNORE_FILE = ".gitignore"
_MAX_IGNORE_FILE_SIZE = 1 << 18  # bytes


class FileTracking(NamedTuple):
    """Records where a generation's files came from, with encoded names. Versions before 0.4.0 have the defaults.

    - `checkout`: the ID of the deploying checkout.
    - `untracked`: the outermost files and directories that Git does not track. It is None without a repository.
    - `senders`: the checkout that delivered each untracked file. A directory's entry applies to the files that have none.
    - `deleted`: the digests of committed versions of the delivered files that Git no longer tracks.
    - `was_clean`: a generation that recorded no `untracked` files is known to have had only ignored ones.
    - `is_missing`: the checkout lacks the whole path.
    """

    checkout: str = ""
    untracked: Sequence[str] | None = None
    senders: Mapping[str, str] = {}
    deleted: Mapping[str, Sequence[str]] = {}
    was_clean: bool = False
    is_missing: bool = False

    @property
    def repository(self) -> str:
        """The working tree that tracks the files, relative to the project. Versions before 0.6.0 have ""."""
        entries = (name for name in self.untracked or () if name.startswith(_REPOSITORY_PREFIX))
        return next(entries, "").removeprefix(_REPOSITORY_PREFIX)

    def with_repository(self, repository: str) -> FileTracking:
        return self._replace(untracked=[_REPOSITORY_PREFIX + repository, *(self.untracked or ())])

    def encode(self) -> bytes:
        return json.dumps(self).encode()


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
    tracking: FileTracking = FileTracking()

    @property
    def mount_points(self) -> list[str]:
        """The encoded names that other volumes cover. Their files stay for the tasks that do not mount those volumes yet."""
        return [name.removeprefix(_MOUNT_POINT_PREFIX) for name in self.kept if name.startswith(_MOUNT_POINT_PREFIX)]

    def with_mount_points(self, names: Iterable[str]) -> FilesManifest:
        return self._replace(kept=[*self.kept, *(_MOUNT_POINT_PREFIX + name for name in names)])

    def encode(self) -> bytes:
        """Return the content of MANIFEST_NAME, which omits `tracking`."""
        return json.dumps([self.location, self.ignore_files, self.kept, self.has_owners]).encode()


def read_ignore_files(path: str, location: str, names: Iterable[str]) -> FilesManifest:
    """Return a manifest with the `.gitignore` files above and inside the project path at `location`. Blocking."""
    source = Path(location)
    project_root = find_project_root(path, source)
    root = find_work_tree(project_root) or project_root
    texts = {}
    for directory in _ignore_directories(root, source, names):
        with suppress(OSError), open(directory / _IGNORE_FILE, "rb", opener=open_scanned_file) as file:
            texts[_relative_to(root, directory)] = decode_unicode(file.read(_MAX_IGNORE_FILE_SIZE), "replace")
    return FilesManifest(_relative_to(root, source), texts)


def find_project_root(path: str, source: Path) -> Path:
    """Return the innermost directory that contains the project and its path `path`, which is at `source`."""
    depth = sum(component not in (".", "..", "~") for component in path.split("/"))
    return [source, *source.parents][min(depth, len(source.parents))]


def _ignore_directories(root: Path, source: Path, names: Iterable[str]) -> Iterator[Path]:
    yield from (directory for directory in source.parents if directory.is_relative_to(root))
    for name in names:
        if name.endswith(f"/{_IGNORE_FILE}"):
            yield source / posixpath.dirname(relative_name(name))


def _relative_to(root: Path, path: Path) -> str:
    return as_valid_unicode("/".join(path.relative_to(root).parts))
