"""Formats lists of names for messages."""

from __future__ import annotations

from collections.abc import Sequence


def format_name_list(names: Sequence[str], limit: int) -> str:
    """Join up to `limit` names and count the rest, as in "a, b and 3 more"."""
    listed = ", ".join(names[:limit])
    omitted = len(names) - limit
    return f"{listed} and {omitted} more" if omitted > 0 else listed
