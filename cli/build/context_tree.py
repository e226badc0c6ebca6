"""Lists and hashes the local directories of a build, as one tree for the content transfer."""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase
from itertools import takewhile
from typing import NamedTuple

from cli.api.errors import CliError
from cli.build.directory import BuildContextDirectory
from cli.build.dockerfile_scan import WHOLE_CONTEXT
from common.fs.file_tree import DIGEST_SIZE, TREE_FILE_TYPES, LocalTree, TreeEntry, read_scanned_file
from common.fs.local_files import archive_permissions, to_posix_path
from common.fs.scan_cache import ScanCache, user_scan_cache_directory
from common.protocol.content_transfer import MAIN_CONTEXT_DIRECTORY, TREE_CONTEXT_SCHEME

# Up to these limits, a plain archive is just as fast and leaves nothing cached on the daemon.
_MAX_ARCHIVE_FILES = 200
_MAX_ARCHIVE_BYTES = 4 << 20
IMPLIED_DIRECTORY_MODE = stat.S_IFDIR | 0o755


class ContextTree(NamedTuple):
    """Holds a build's files. `locations` has the named contexts in the tree. `is_partial` means that unused files are omitted.

    `excluded_parents` names the directories that .dockerignore excludes, but that have included contents.
    """

    files: LocalTree
    dockerfile: bytes
    locations: dict[str, str]
    is_partial: bool
    excluded_parents: Collection[str] = ()

    @property
    def has_devices(self) -> bool:
        """Whether the context has files that only an archive can hold."""
        return any(stat.S_IFMT(entry.mode) not in TREE_FILE_TYPES for entry in self.files.entries)


def scan_contexts(
    main: BuildContextDirectory, named: Mapping[str, str], sources: Collection[str] = (WHOLE_CONTEXT,)
) -> ContextTree:
    """Scan what the COPY `sources` can read of the main context, and all named contexts that are directories. Raises CliError."""
    tree = LocalTree()
    used = _find_used_entries(main, sources)
    entries = [*main.walk()] if used is None else used
    excluded_parents = _ContextScanner(tree, main, MAIN_CONTEXT_DIRECTORY, sources).scan(entries)

    locations = {}
    for index, (name, location) in enumerate(sorted(named.items())):
        if os.path.isdir(location):
            directory = BuildContextDirectory(location, None)
            excluded_parents |= _ContextScanner(tree, directory, str(index), ()).scan([*directory.walk()])
            locations[name] = f"{TREE_CONTEXT_SCHEME}{index}"
    return ContextTree(
        tree, main.read_dockerfile(), locations, is_partial=used is not None, excluded_parents=excluded_parents
    )


def is_large_context(directory: BuildContextDirectory) -> bool:
    size = 0
    for count, (path, _) in enumerate(directory.walk(), 1):
        try:
            status = os.lstat(path)
        except OSError as error:
            raise _read_error(path, error) from None
        allocated = 512 * getattr(status, "st_blocks", status.st_size)  # missing on Windows
        size += min(status.st_size, allocated)  # archives omit sparse holes
        if count > _MAX_ARCHIVE_FILES or size > _MAX_ARCHIVE_BYTES:
            return True
    return False


def _find_used_entries(directory: BuildContextDirectory, sources: Collection[str]) -> list[tuple[str, str]] | None:
    """Return the entries at, above or below a source, or None if the build could read any entry."""
    patterns = [[*takewhile(_is_simple_wildcard, source.split("/"))] for source in sources]
    if WHOLE_CONTEXT in sources or not all(patterns):
        return None

    def find_patterns(name: str) -> list[list[str]]:
        components = name.split("/")
        return [pattern for pattern in patterns if all(map(fnmatchcase, components, pattern))]

    has_complex_source = not all(map(_is_simple_wildcard, sources))
    entries = [*directory.walk(lambda name: bool(find_patterns(name)))]
    for path, name in entries:
        is_in_source_path = any(name.count("/") < len(pattern) for pattern in find_patterns(name))
        if (is_in_source_path or has_complex_source) and os.path.islink(path):
            return None  # COPY follows a link in its source path, to any file of the context
    return entries


def _is_simple_wildcard(text: str) -> bool:
    """Return whether `fnmatch` and COPY interpret the text alike."""
    return "[" not in text and "**" not in text


class _ContextScanner:
    """Adds one context to a tree, below the directory `top`."""

    def __init__(self, tree: LocalTree, directory: BuildContextDirectory, top: str, sources: Collection[str]) -> None:
        self._tree = tree
        self._directory = directory
        self._top = top
        self._listed_directories = {top}
        self._excluded_parents: set[str] = set()
        self._hard_link_names: dict[tuple[int, int], str] = {}  # first name of each hard-linked inode
        cache_name = f"build context {directory.root} {sorted(sources)}"
        self._digests = ScanCache(user_scan_cache_directory(), cache_name, _digest_file)

    def scan(self, entries: list[tuple[str, str]]) -> set[str]:
        """Add the entries, and return the names of the excluded directories that they needed."""
        hidden = self._directory.ignored_files_sent_to_builder()
        root = self._directory.root
        self._tree.add(TreeEntry(self._top, IMPLIED_DIRECTORY_MODE, mtime=int(os.path.getmtime(root))), root)
        for path, relative in entries:
            name = f"{self._top}/{relative}"
            try:
                if (parent := name.rpartition("/")[0]) not in self._listed_directories:
                    self._add_excluded_parent(parent, os.path.dirname(path))
                if relative not in hidden:
                    self._add_entry(name, path)
            except OSError as error:
                raise _read_error(path, error) from None
        self._digests.save()
        return self._excluded_parents

    def _add_excluded_parent(self, name: str, path: str) -> None:
        if name not in self._listed_directories:
            self._add_excluded_parent(name.rpartition("/")[0], os.path.dirname(path))
            self._excluded_parents.add(name)
            self._add_entry(name, path)

    def _add_entry(self, name: str, path: str) -> None:
        status = os.lstat(path)
        mode = archive_permissions(status.st_mode)
        mtime = int(status.st_mtime)
        link = self._find_link(name, path, status)
        if stat.S_ISDIR(mode):
            self._listed_directories.add(name)

        if stat.S_ISREG(mode) and status.st_size and not link:
            self._tree.add(TreeEntry(name, mode, status.st_size, self._digests.get(path, status), mtime=mtime), path)
        elif not stat.S_ISSOCK(mode):
            self._tree.add(TreeEntry(name, mode, link=link, mtime=mtime), path)

    def _find_link(self, name: str, path: str, status: os.stat_result) -> str:
        if stat.S_ISLNK(status.st_mode):
            return to_posix_path(os.readlink(path))
        if not stat.S_ISREG(status.st_mode) or status.st_nlink <= 1:
            return ""
        first = self._hard_link_names.setdefault((status.st_dev, status.st_ino), name)
        return "" if first == name else first


def _digest_file(path: str, status: os.stat_result) -> bytes:
    digest = hashlib.sha256()
    for chunk in read_scanned_file(path, status.st_size):
        digest.update(chunk)
    return digest.digest()[:DIGEST_SIZE]


def _read_error(path: str, error: OSError) -> CliError:
    return CliError(f"cannot read {path}: {error.strerror or error}")
