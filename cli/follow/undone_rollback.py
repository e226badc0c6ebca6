"""Finds out whether repeating `shoal stack follow` would bring back a commit that was rolled back."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from common.revision_notes import COMMIT_NOTE_PREFIX, ROLLBACK_NOTE_PREFIX
from common.text.commits import format_commit

if TYPE_CHECKING:
    from common.responses.stacks import GitOpsSourceJson, StackDetailJson


def describe_undone_rollback(stack: StackDetailJson, settings: Mapping[str, Any], *, has_credentials: bool) -> str:
    """Return the harm, or "". `settings` is the JSON form of the new GitOpsSource."""
    commit = _find_rolled_back_commit(stack)
    if not commit or not _redeploys_same_source(stack.get("Follow", {}), settings, has_credentials):
        return ""
    return (
        f"Stack {stack['Name']} already follows this repository, and was rolled back from commit {format_commit(commit)}. "
        "Following it again deploys the latest commit, which undoes the rollback. To keep the rollback, revert the change in Git first."
    )


def _redeploys_same_source(previous: GitOpsSourceJson, settings: Mapping[str, Any], has_credentials: bool) -> bool:
    import msgspec

    from common.model import GitOpsSource  # importing it is slow

    old = msgspec.convert(dict(previous), GitOpsSource)
    new = msgspec.convert(settings, GitOpsSource)
    if (old.url, old.branch, old.path) != (new.url, new.branch, new.path):
        return False
    return has_credentials or not new.changes_only_polling(old)


def _find_rolled_back_commit(stack: StackDetailJson) -> str:
    """Return the last followed commit, if a rollback came after it and the stack has not returned to it."""
    commit = stack.get("Commit", "")
    source = stack.get("Source")
    if source and source["Commit"] == commit:
        return ""
    for revision in reversed(stack["Revisions"]):
        note = revision.get("Note", "")
        if note.startswith(ROLLBACK_NOTE_PREFIX):
            return commit
        if note.startswith(COMMIT_NOTE_PREFIX):
            break
    return ""
