"""Queries whether an application has written to a project volume. The node that holds it decides (worker/volumes/project_usage.py)."""

from __future__ import annotations

from common.projectfiles.comparison import CheckFiles

UNKNOWN = ""  # also if the node is unreachable
WRITTEN = "written"  # the application has created, changed or deleted a file
DELIVERED = "delivered"  # all files are as a deploy delivered them, but Git cannot restore all of them
TRACKED = "tracked"  # all files, if there are any, are tracked and unchanged

USAGE_FIELD = "UsageOf"


def fetch_usage(check: CheckFiles, volume: str, subpath: str = "") -> str:
    """Return what the volume holds at `subpath`, which is relative to its project path. Blocking."""
    response = check({"Volume": volume, "Files": {}, USAGE_FIELD: subpath})
    return response.get("Usage", UNKNOWN)


def is_unwritten(usage: str) -> bool:
    return usage in (DELIVERED, TRACKED)
