"""Relates a checkout to the one that last deployed the stack, by their repositories and commits."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from cli.compose.find import ComposeProject
from common.fs.checkout_identity import CheckoutIdentity
from common.fs.local_git import describe_unreadable_repository, find_work_tree, query_git, read_head_commit
from common.service_selection import derive_project_id
from common.text.git_addresses import normalize_remote


def identify_project(directory: str, file_names: list[str]) -> dict[str, str]:
    """Return the JSON form of the ProjectIdentity of the compose files with these names."""
    identity = {"Directory": directory, "Checkout": CheckoutIdentity(directory).id}
    resolved = Path(directory).resolve()
    root = find_work_tree(resolved)
    if root is None:
        return identity

    remote = _read_remote(root)
    repository = normalize_remote(remote or str(root))
    path = resolved.relative_to(root).as_posix()
    identity["ID"] = derive_project_id(repository, path, file_names)
    if remote:
        identity |= {"Repository": repository, "Path": path}
    return identity


def _read_remote(root: Path) -> str:
    return query_git(root, "config", "--get", "remote.origin.url")


def describe_git_failure(identity: Mapping[str, str], *, misses_commit: bool = False) -> str:
    """Return why Git has not supplied the repository of a ProjectIdentity, or a commit that the command needs.

    Return "" if nothing is missing, or if the directory has no such thing.
    """
    directory = identity["Directory"]
    misses_remote = "Repository" not in identity
    root = find_work_tree(Path(directory).resolve())
    if root is None or not (misses_remote or misses_commit):
        return ""
    if cause := describe_unreadable_repository(directory):
        return cause

    has_recovered = (misses_remote and _read_remote(root)) or (misses_commit and read_head_commit(directory))
    return "a git command failed temporarily or timed out" if has_recovered else ""


def lacks_commit(project: ComposeProject, head: str, commit: str) -> bool:
    """Return whether `commit` is known not to be in the history of `head`."""
    if not commit or head in ("", commit):
        return False

    directory = Path(project.compose.directory)
    if common := query_git(directory, "merge-base", "--end-of-options", commit, head):
        return common != commit
    # A CI job's clone has no history to compare.
    return query_git(directory, "rev-parse", "--is-shallow-repository") != "true"
