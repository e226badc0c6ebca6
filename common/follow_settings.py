"""Decides which settings a followed stack keeps when others change, for `shoal stack follow` and the dashboard."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from common.fs.gitsource import normalize_git_url


def merge_follow_settings(previous: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """Apply `changes`, which include the URL, to the JSON form of a GitOpsSource. Raises InvalidArgument."""
    kept = dict(previous)
    if kept and _server_of(kept.get("URL", "")) != _server_of(changes["URL"]):
        kept.pop("Secret", None)  # a token must not reach another server
    if kept and normalize_git_url(kept.get("URL", "")) != normalize_git_url(changes["URL"]):
        kept.pop("Role", None)  # other people can push there
    if changes.get("User"):
        kept.pop("Role", None)
    if changes.get("Role") == "admin":
        kept.pop("User", None)
    return {**kept, **changes}


def _server_of(repository: str) -> str:
    """Return the URL up to its path. It can also have the form USER@HOST:PATH."""
    url = normalize_git_url(repository)
    return "/".join(url.split("/")[:3]) if "://" in url else url.partition(":")[0]
