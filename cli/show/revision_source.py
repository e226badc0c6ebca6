"""Shows the `Source` of a revision."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from common.text.commits import format_commit


def describe_source(revision: Mapping[str, Any]) -> str:
    """Return the commit with its subject, or "" if the revision has no source."""
    source = revision.get("Source")
    return format_commit(source["Commit"], source["Subject"], uncommitted=source["Uncommitted"]) if source else ""


def abbreviate_source(revision: Mapping[str, Any]) -> str:
    """Return the commit in the notation of `git describe --dirty`, or "" if the revision has no source."""
    source = revision.get("Source")
    if not source:
        return ""
    suffix = "-dirty" if source["Uncommitted"] else ""
    return format_commit(source["Commit"]) + suffix
