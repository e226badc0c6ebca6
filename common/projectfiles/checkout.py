"""Reads from Git which files of a project path are tracked. Everything here blocks."""

from __future__ import annotations

import hashlib
import os
import unicodedata
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from common.fs.checkout_identity import CheckoutIdentity
from common.fs.local_git import GitError, find_work_tree, query_git, read_git_text, run_git
from common.project_paths import CONTENT_NAME
from common.projectfiles.listing import DIRECTORY, Listing, ancestors, encode_name, format_digest, parent_name
from common.projectfiles.manifest import FileTracking, find_project_root

_SUBMODULE_MODE = "160000"
_DIRECTORY_MODE = "040000"


class PathCheckout:
    """Queries the working tree that holds the project path `path`, which is at `location`."""

    def __init__(self, path: str, location: str) -> None:
        self._project_root = find_project_root(path, Path(location))
        self.identity = CheckoutIdentity(str(self._project_root))
        source = Path(os.path.realpath(location))
        self._directory = next(filter(os.path.isdir, (source, *source.parents)), source)
        self._relative = source.relative_to(self._directory).as_posix()

    def read_tracking(self, listing: Listing) -> FileTracking:
        """Describe the files of the listing. Raises GitError."""
        if not (self._directory.exists() and find_work_tree(self._directory)):
            return FileTracking(self.identity.id)
        tracked = {self._listing_name(name) for name in self._list("ls-files", "--recurse-submodules")}
        if not tracked and not query_git(self._project_root, "ls-tree", "--name-only", "HEAD"):
            # An unrelated repository, such as a home directory, surrounds the project.
            return FileTracking(CheckoutIdentity(str(self._project_root), ignores_repository=True).id)

        for directory in {*map(parent_name, tracked)}:
            tracked.update((directory, *ancestors(directory)))
        # On macOS, Git precomposes names that the file system keeps decomposed.
        untracked = {name for name in listing.keys() - tracked if unicodedata.normalize("NFC", name) not in tracked}
        outermost = (name for name in untracked if parent_name(name) not in untracked)
        tracking = FileTracking(self.identity.id, untracked=sorted(map(encode_name, outermost)))
        return tracking.with_repository(self.locate_repository())

    def locate_repository(self) -> str:
        """Return the encoded location of the path's working tree relative to the project, or "" if there is none."""
        root = find_work_tree(self._directory)
        if root is None:
            return ""
        with suppress(ValueError):  # on Windows, a link can lead to another drive
            root = Path(os.path.relpath(root, os.path.realpath(self._project_root)))
        return encode_name(root.as_posix())

    def find_absent_parts(self) -> set[str]:
        """Return the submodules that are not initialized, and the files that a sparse checkout omits."""
        absent = set()
        with suppress(GitError):
            for line in self._list("ls-files", "-t", "--stage"):
                details, _, name = line.partition("\t")
                status, mode, *_ = details.split()
                is_empty_submodule = mode == _SUBMODULE_MODE and not (self._directory / name / ".git").exists()
                if is_empty_submodule or status == "S":
                    absent.add(self._listing_name(name))
        return absent

    def find_empty_submodules(self, listing: Listing) -> list[str]:
        """Return the encoded names of the listing's submodules that are not initialized."""
        root = find_work_tree(self._directory)
        if root is None or not (root / ".gitmodules").exists():
            return []
        empty = {name for name, entry in listing.items() if entry.kind == DIRECTORY} - {*map(parent_name, listing)}
        return sorted(map(encode_name, self.find_absent_parts() & empty))

    def is_shallow_clone_at(self, directory: str) -> bool:
        if not directory or find_work_tree(Path(os.path.realpath(directory))) != find_work_tree(self._directory):
            return False
        return query_git(self._directory, "rev-parse", "--is-shallow-repository") == "true"

    def is_absent_from_commit(self) -> bool:
        """Return whether the current commit is known to lack the path. A submodule that is not initialized may have it."""
        root = find_work_tree(self._directory)
        if root is None:
            return False
        name = (self._directory / self._relative).relative_to(root).as_posix()
        try:
            if _read_committed_mode(root, name):
                return False
            return all(_read_committed_mode(root, outer) in ("", _DIRECTORY_MODE) for outer in ancestors(name))
        except GitError:
            return False

    def find_deleted_versions(self, encoded_names: Collection[str], deployed_commit: str) -> dict[str, list[str]]:
        """Return the content digests that the files had when they were deleted from Git, and in the deployed commit."""
        digests: dict[str, list[str]] = {}
        with suppress(GitError):  # the files are then kept
            for name, blob in dict.fromkeys(self._list_deletions(deployed_commit)):
                if name in encoded_names:
                    content = run_git(self._directory, "cat-file", "blob", blob)
                    digests.setdefault(name, []).append(format_digest(hashlib.sha256(content)))
        return digests

    def _list_deletions(self, deployed_commit: str) -> Iterator[tuple[str, str]]:
        """Yield the encoded name and the blob of each deleted file."""
        options = ("--raw", "--diff-filter=D", "--no-renames", "--no-abbrev", "--relative")
        fields = self._list("diff-index", *options, "HEAD")
        fields += self._list("log", "--format=", "--no-show-signature", *options, "HEAD")
        if deployed_commit:
            with suppress(GitError):  # this clone may lack it
                fields += self._list("diff-index", *options, deployed_commit)
        for details, name in zip(fields[::2], fields[1::2], strict=False):
            _, _, old_blob, *_ = details.split()
            yield encode_name(self._listing_name(name)), old_blob

    def _list(self, command: str, *options: str) -> list[str]:
        output = run_git(self._directory, command, "-z", *options, "--", f":(literal){self._relative}")
        return output.decode(errors="surrogateescape").split("\0")[:-1]

    def _listing_name(self, relative: str) -> str:
        if relative in (self._relative, "./"):
            return CONTENT_NAME
        inner = relative.removeprefix(f"{self._relative}/")
        return f"{CONTENT_NAME}/{inner}"


def _read_committed_mode(root: Path, name: str) -> str:
    """Return the mode of a name in the current commit, or "" if it has none. Raises GitError."""
    return read_git_text(root, "ls-tree", "HEAD", "--", f":(literal){name}").partition(" ")[0]
