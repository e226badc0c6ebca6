"""Describes where a checkout's commit stands in its repository, and compares it with a deployed one."""

from __future__ import annotations

from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from common.fs.local_git import query_git
from common.text.commits import SHORT_COMMIT_LENGTH

if TYPE_CHECKING:
    from common.responses.stacks import CommitHistoryJson

_MAX_ANCESTORS = 20
_MAX_BRANCHES = 5
_REMOTE_BRANCHES = "refs/remotes/"


class CheckoutCommit:
    """Queries Git about the commit `head`. If Git fails, each fact is unknown or false."""

    def __init__(self, directory: str, head: str) -> None:
        self._directory = Path(directory)
        self._head = head

    @cached_property
    def history(self) -> CommitHistoryJson:
        log = self._git("rev-list", "--timestamp", f"--max-count={_MAX_ANCESTORS + 1}", "--end-of-options", self._head)
        if not log:
            return {"CommittedAt": 0, "Branches": [], "Ancestors": []}
        committed_at, _, *earlier = log.split()
        ancestors = earlier[1::2] or self._read_parents()
        return {
            "CommittedAt": int(committed_at),
            "Branches": self._list_branches()[:_MAX_BRANCHES],
            "Ancestors": [commit[:SHORT_COMMIT_LENGTH] for commit in ancestors[:_MAX_ANCESTORS]],
        }

    @cached_property
    def is_shallow(self) -> bool:
        return self._git("rev-parse", "--is-shallow-repository") == "true"

    def includes(self, commit: str) -> bool:
        if commit == self._head or commit[:SHORT_COMMIT_LENGTH] in self.history["Ancestors"]:
            return True
        return self._find_merge_base(commit) == commit

    def is_ancestor_of(self, commit: str, history: CommitHistoryJson) -> bool:
        return _is_listed_ancestor(self._head, history) or self._find_merge_base(commit) == self._head

    def is_older_than(self, history: CommitHistoryJson) -> bool:
        return 0 < self.history["CommittedAt"] < history["CommittedAt"]

    def has_newer_remote_head(self, history: CommitHistoryJson, since: float) -> bool:
        """Return whether a branch of the deployed commit was rewritten at the Unix time `since` or later, and this commit has that."""
        branches = history["Branches"] or self.history["Branches"]
        fields = "--format=%(refname) %(objectname) %(committerdate:unix)"
        for line in self._git("for-each-ref", f"--merged={self._head}", fields, _REMOTE_BRANCHES).splitlines():
            reference, commit, committed_at = line.split(" ")
            is_newer = int(committed_at or 0) >= since and not _is_listed_ancestor(commit, history)
            if is_newer and (not branches or _name_branch(reference) in branches):
                return True
        return False

    def _read_parents(self) -> list[str]:
        """A shallow clone hides them from all other commands."""
        header, _, _ = self._git("cat-file", "commit", self._head).partition("\n\n")
        return [line.removeprefix("parent ") for line in header.splitlines() if line.startswith("parent ")]

    def _list_branches(self) -> list[str]:
        """Return the current branch and its upstream. CI jobs often detach the head, so only remote branches name theirs."""
        fields = "--format=%(refname) %(upstream) %(HEAD)"
        lines = self._git("for-each-ref", f"--points-at={self._head}", fields, "refs/heads/", _REMOTE_BRANCHES)
        rows = [line.split() for line in lines.splitlines()]
        references = [reference for row in rows if row[-1] == "*" for reference in row[:-1]]
        if not references:
            references = [row[0] for row in rows if row[0].startswith(_REMOTE_BRANCHES)]
        return sorted({*map(_name_branch, references)} - {"HEAD"})

    def _find_merge_base(self, commit: str) -> str:
        return self._git("merge-base", "--end-of-options", commit, self._head)

    def _git(self, *arguments: str) -> str:
        return query_git(self._directory, *arguments) if self._head else ""


def _is_listed_ancestor(commit: str, history: CommitHistoryJson) -> bool:
    return commit[:SHORT_COMMIT_LENGTH] in history["Ancestors"]


def _name_branch(reference: str) -> str:
    """Omit the name of the remote, which differs between clones."""
    if reference.startswith(_REMOTE_BRANCHES):
        return reference.removeprefix(_REMOTE_BRANCHES).partition("/")[2]
    return reference.removeprefix("refs/heads/")
