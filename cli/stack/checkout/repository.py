"""Relates a checkout to the one that last deployed the stack, by their repositories and commits."""

from __future__ import annotations

import hashlib
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

from cli.compose.find import ComposeProject
from common.fs.local_git import find_work_tree, query_git
from common.text.commits import SHORT_COMMIT_LENGTH

if TYPE_CHECKING:
    from common.responses.stacks import SourceJson

_URL = re.compile(r"[\w+]+://(?:[^/]*@)?(?P<host>[^/:]+)(?::\d+)?/(?P<path>.*)")
_SCP_ADDRESS = re.compile(r"(?:[^/]*@)?(?P<host>[^/:]{2,}):(?!//)(?P<path>.*)")
_ID_LENGTH = 16


def find_project_id(project: ComposeProject) -> str:
    """Return an ID that the same compose files have in all clones of a repository, or "" outside of one."""
    location = None if project.is_followed else locate_in_repository(project.compose.directory)
    if location is None:
        return ""
    files = [*map(project.files.relative_name, project.compose.paths)]
    description = ascii((*location, files))
    return hashlib.sha256(description.encode()).hexdigest()[:_ID_LENGTH]


def locate_in_repository(directory: str) -> tuple[str, str] | None:
    """Return the repository and the directory's path in it, which are the same in all clones."""
    resolved = Path(directory).resolve()
    root = find_work_tree(resolved)
    if root is None:
        return None
    remote = query_git(root, "config", "--get", "remote.origin.url") or str(root)
    return normalize_remote(remote), resolved.relative_to(root).as_posix()


def normalize_remote(remote: str) -> str:
    """Return the same text for a repository's SSH and HTTPS addresses, with any credentials."""
    if match := _URL.fullmatch(remote) or _SCP_ADDRESS.fullmatch(remote):
        location = f"{match['host']}/{match['path'].strip('/')}".lower()
    else:
        location = os.path.realpath(remote.removeprefix("file://"))
    return location.removesuffix(".git").rstrip("/")


def has_commit(directory: str, commit: str) -> bool:
    return bool(query_git(Path(directory), "rev-parse", "--verify", "--end-of-options", f"{commit}^{{commit}}"))


def lacks_commit(project: ComposeProject, head: str, commit: str) -> bool:
    """Return whether `commit` is known not to be in the history of `head`."""
    if not commit or head in ("", commit):
        return False

    directory = Path(project.compose.directory)
    if common := query_git(directory, "merge-base", "--end-of-options", commit, head):
        return common != commit
    # A CI job's clone has no history to compare.
    return query_git(directory, "rev-parse", "--is-shallow-repository") != "true"


def describe_missing_commit(project: ComposeProject, head: str, source: SourceJson | None) -> str:
    """Return a warning if the deployed commit, the RevisionSource `source`, is not in the history of `head`."""
    if not (source and lacks_commit(project, head, source["Commit"])):
        return ""
    commit = source["Commit"]
    return (
        f"Stack {project.name} runs commit {commit[:SHORT_COMMIT_LENGTH]} ({source.get('Subject', '')}), which this "
        "checkout does not include. Unless you want to undo it, run `git pull` first."
    )
