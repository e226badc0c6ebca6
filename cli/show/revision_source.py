"""Shows the `Source` of a revision."""

from __future__ import annotations

from typing import TYPE_CHECKING

from common.text.commits import format_commit

if TYPE_CHECKING:
    from common.responses.stacks import SourceJson


def describe_source(source: SourceJson | None) -> str:
    """Return the commit with its subject, or "" if the revision has no source."""
    return format_commit(source["Commit"], source["Subject"], uncommitted=source["Uncommitted"]) if source else ""


def abbreviate_source(source: SourceJson | None) -> str:
    """Return the commit in the notation of `git describe --dirty`, or "" if the revision has no source."""
    if not source:
        return ""
    suffix = "-dirty" if source["Uncommitted"] else ""
    return format_commit(source["Commit"]) + suffix
