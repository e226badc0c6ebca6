"""Reads the Git commit of a project's checkout, which the revision records."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from common.fs.local_git import GitError, find_work_tree, read_git_text
from common.text.commits import MAX_SUBJECT_LENGTH


def read_checkout_source(directory: str) -> dict[str, Any] | None:
    """Return the JSON form of a RevisionSource, or None if the directory is in no commit that git can read.

    Changes anywhere in the repository count as uncommitted, because builds and mounts can refer to parent directories.
    """
    try:
        path = Path(directory).resolve()
        if not find_work_tree(path):
            return None
        if not read_git_text(path, "ls-tree", "--name-only", "HEAD"):
            return None  # an unrelated repository, such as a home directory, surrounds the project
        head = read_git_text(path, "log", "-1", "--no-show-signature", "--encoding=UTF-8", "--format=%H %s")
        changes = read_git_text(path, "status", "--porcelain", "--untracked-files=normal")
    except (OSError, GitError):
        return None

    commit, _, subject = head.partition(" ")
    return {"Commit": commit, "Subject": subject[:MAX_SUBJECT_LENGTH], "Uncommitted": bool(changes)}


def is_committed_file(file: str) -> bool:
    """Return whether Git tracks the file, and it has no uncommitted changes."""
    path = Path(file).resolve()
    try:
        read_git_text(path.parent, "ls-files", "--error-unmatch", "--", path.name)
        return not read_git_text(path.parent, "status", "--porcelain", "--", path.name)
    except (OSError, GitError):
        return False


def is_untracked_file(file: str) -> bool:
    """Return whether the file, which can be missing, is known not to be in Git."""
    path = Path(file).resolve()
    root = find_work_tree(path)
    try:
        return root is None or not read_git_text(root, "--literal-pathspecs", "ls-files", "--", str(path))
    except GitError:
        return False
