"""Relates a checkout to the one that last deployed the stack, by their repositories and commits."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from cli.compose.find import ComposeProject
from common.fs.checkout_identity import CheckoutIdentity
from common.fs.local_git import find_work_tree, query_git
from common.service_selection import derive_project_id
from common.text.commits import SHORT_COMMIT_LENGTH
from common.text.git_addresses import normalize_remote

if TYPE_CHECKING:
    from common.responses.stacks import SourceJson


def identify_project(directory: str, file_names: list[str]) -> dict[str, str]:
    """Return the JSON form of the ProjectIdentity of the compose files with these names."""
    identity = {"Directory": directory, "Checkout": CheckoutIdentity(directory).id}
    resolved = Path(directory).resolve()
    root = find_work_tree(resolved)
    if root is None:
        return identity

    remote = query_git(root, "config", "--get", "remote.origin.url")
    repository = normalize_remote(remote or str(root))
    path = resolved.relative_to(root).as_posix()
    identity["ID"] = derive_project_id(repository, path, file_names)
    if remote:
        identity |= {"Repository": repository, "Path": path}
    return identity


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
