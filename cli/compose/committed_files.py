"""Reads a preview's env files and secret files from Git, because a developer's own copies may hold production's keys."""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from pathlib import Path

from cli.escape import echo, escape_control_chars
from common.composefile.document import YamlDocument
from common.composefile.project_variables import env_file_name
from common.composefile.reader import ProjectFileReader, read_limited_bytes
from common.errors import InvalidArgument
from common.fs.local_git import GitError, find_work_tree, run_git
from common.fs.textfiles import decode_text

_NOT_COMMITTED = "a preview reads only committed env and secret files"


class CommittedFileReader(ProjectFileReader):
    """Reports each local file that it ignores, once. Without Git, no file is committed. Compose files come from `working_tree`."""

    def __init__(self, working_tree: ProjectFileReader, group: str) -> None:
        super().__init__()
        self._working_tree = working_tree
        self._group = group
        self._contents: dict[str, bytes | None] = {}

    def read_documents(self, *paths: str) -> list[YamlDocument]:
        return self._working_tree.read_documents(*paths)

    def has_value_file(self, path: str) -> bool:
        return self._find_content(path) is not None

    def read_secret_file(self, path: str) -> bytes:
        content = self._find_content(path)
        if content is None:
            remedy = (
                "in the override file, define the secret as `!override {environment: NAME}`, "
                f"and run `shoal env set -p {self._group} NAME`"
            )
            raise FileNotFoundError(errno.ENOENT, f"{_NOT_COMMITTED}: {remedy}")
        return content

    def read_text(self, path: str) -> str:
        content = self._find_content(path)
        if content is None:
            raise InvalidArgument(f"cannot read {path}: {_NOT_COMMITTED}")
        try:
            return decode_text(content)
        except ValueError as error:
            raise InvalidArgument(f"cannot read {path}: {error}") from None

    def _find_content(self, path: str) -> bytes | None:
        location = os.path.realpath(path)
        if location not in self._contents:
            self._contents[location] = _read_committed(Path(location))
            _report_ignored(path, self._contents[location])
        return self._contents[location]


def _read_committed(location: Path) -> bytes | None:
    """Return the file as a fresh checkout would have it. Unlike `git status`, this is not misled by skip-worktree."""
    root = find_work_tree(location)
    if root is None or not os.path.isfile(location):
        return None
    try:
        return run_git(root, "cat-file", "--filters", f"HEAD:{location.relative_to(root).as_posix()}")
    except GitError:
        return None


def _report_ignored(path: str, committed: bytes | None) -> None:
    with suppress(OSError):
        if os.path.isfile(path) and read_limited_bytes(path) != committed:
            name = escape_control_chars(env_file_name(path, os.getcwd()))
            subject = f"{name}, which is not in Git" if committed is None else f"the uncommitted changes to {name}"
            echo(f"Ignoring {subject}: {_NOT_COMMITTED}. A build or a mount can still copy it.", err=True)
