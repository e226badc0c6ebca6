"""Runs read-only git commands in the user's checkout."""

from __future__ import annotations

import os
import shlex
import subprocess
from pathlib import Path

_GIT_TIMEOUT = 20  # seconds
# Git sets these for hooks, often as relative paths. They would select another repository than the directory's.
_HOOK_VARIABLES = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")


class GitError(Exception):
    """Git is not installed, or a command failed."""


def find_work_tree(path: Path) -> Path | None:
    """Return the root of the innermost working tree that contains the resolved `path`."""
    return next((directory for directory in (path, *path.parents) if os.path.exists(directory / ".git")), None)


def run_git(directory: Path, *arguments: str) -> bytes:
    """Return the command's output. Blocking. Raises GitError."""
    command = ["git", "-C", str(directory), "--no-optional-locks", "-c", "core.fsmonitor=false", *arguments]
    environment = {name: value for name, value in os.environ.items() if name not in _HOOK_VARIABLES}
    try:
        result = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, env=environment, timeout=_GIT_TIMEOUT, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise GitError(f"cannot run git: {error}") from None
    if result.returncode:
        raise GitError(_explain_failure(directory, result.stderr.decode(errors="replace")))
    return result.stdout


def _explain_failure(directory: Path, output: str) -> str:
    message, _, advice = output.partition("\n")
    if "safe.directory" not in advice:  # the rest of the text is translated
        return message
    root = shlex.quote(str(find_work_tree(directory.resolve()) or directory))
    return f"{message}: if you trust its owner, run `git config --global --add safe.directory {root}`"


def read_git_text(directory: Path, *arguments: str) -> str:
    """Return the command's output as text. Blocking. Raises GitError."""
    return run_git(directory, *arguments).decode(errors="replace").strip()


def query_git(directory: Path, *arguments: str) -> str:
    """Return the command's output as text, or "" if it fails. Blocking."""
    try:
        return read_git_text(directory, *arguments)
    except GitError:
        return ""


def describe_unreadable_repository(directory: str) -> str:
    """Return why Git cannot read the repository that contains the directory, or "" if it can or there is none. Blocking."""
    path = Path(directory).resolve()
    try:
        if find_work_tree(path):
            run_git(path, "rev-parse", "--git-dir")
    except GitError as error:
        return str(error)
    return ""


def read_head_commit(directory: str) -> str:
    """Return the hash of the commit that is checked out, or "". Blocking."""
    path = Path(directory).resolve()
    return query_git(path, "rev-parse", "--verify", "HEAD") if find_work_tree(path) else ""
