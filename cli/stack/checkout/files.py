"""Compares the files of a project with their committed versions."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from cli.compose.find import ComposeProject
from cli.stack.checkout.git_status import is_committed_file, is_untracked_file
from common.fs.local_git import GitError, find_work_tree, query_git, read_head_commit, run_git

_MAX_VERSIONS = 50  # of one file, in which an edit is searched


class VersionedFile:
    """Represents a file, which can be missing. `commit` is "" unless Git can read its repository."""

    def __init__(self, project: ComposeProject, path: str, commit: str) -> None:
        self.path = path
        self.name = project.files.relative_name(path)
        self.commit = commit
        self._is_followed = project.is_followed
        self._location = Path(os.path.realpath(path))

    @cached_property
    def committed(self) -> bytes | None:
        """The content in the current commit. Unlike `git status`, it reveals the edits of a file with skip-worktree."""
        return self.read_version(self.commit)

    @property
    def exists(self) -> bool:
        return os.path.isfile(self._location)

    @property
    def is_tracked(self) -> bool:
        return self.exists if self._is_followed else self.committed is not None

    @cached_property
    def is_edited(self) -> bool:
        """Whether the file is known to be modified or untracked."""
        return bool(self.commit) and self.read() != self.committed

    @cached_property
    def is_committed(self) -> bool:
        return is_committed_file(self.path)

    @cached_property
    def is_untracked(self) -> bool:
        return is_untracked_file(self.path)

    @property
    def is_absent_from_commit(self) -> bool:
        return (self._is_followed or bool(self.commit)) and not self.is_tracked

    def read(self) -> bytes | None:
        with suppress(OSError):  # the deploy reports it
            if self.exists:
                return self._location.read_bytes()
        return None

    def read_version(self, commit: str) -> bytes | None:
        root = find_work_tree(self._location)
        if not (root and commit and self.commit):
            return None
        name = self._location.relative_to(root).as_posix()
        try:
            return run_git(root, "cat-file", "blob", "--end-of-options", f"{commit}:{name}")
        except GitError:
            return None

    def read_versions_since(self, commit: str) -> Iterator[bytes]:
        """Yield the versions that were committed after `commit`, oldest first. A shallow clone has none."""
        query = ("--literal-pathspecs", "rev-list", "--reverse", "--end-of-options", f"{commit}..HEAD")
        commits = query_git(self._location.parent, *query, "--", self._location.name) if self.commit else ""
        for later in commits.split()[:_MAX_VERSIONS]:
            content = self.read_version(later)
            if content is not None:
                yield content


class VersionedFiles:
    """Caches a project's files, because each query of Git starts a process."""

    def __init__(self, project: ComposeProject, commit: str) -> None:
        self._project = project
        self._files: dict[str, VersionedFile] = {}
        self._commits: dict[Path, str] = {}
        if commit and (root := find_work_tree(Path(project.compose.directory).resolve())):
            self._commits[root] = commit

    def at(self, path: str) -> VersionedFile:
        if path not in self._files:
            self._files[path] = VersionedFile(self._project, path, self._find_commit(path))
        return self._files[path]

    def named(self, name: str) -> VersionedFile:
        return self.at(os.path.join(self._project.compose.directory, name))

    def _find_commit(self, path: str) -> str:
        root = find_work_tree(Path(os.path.realpath(path)))
        if root is None or path == "-" or self._project.is_followed:
            return ""
        if root not in self._commits:
            self._commits[root] = read_head_commit(str(root))
        return self._commits[root]
