"""Formats the reason for a failed update, both in Docker's wording, which clients parse, and in a short form."""

from __future__ import annotations

_BECAUSE = " due to failure or early termination of task "


def format_update_failure(outcome: str, task_id: str, error: str) -> str:
    """Build Docker's message for an `outcome` such as `update paused`."""
    return f"{outcome}{_BECAUSE}{task_id}: {error}"


def summarize_update_failure(message: str) -> str:
    """Shorten Docker's message to the form `exit 1 (update paused)`. Other messages are returned unchanged."""
    outcome, _, cause = message.partition(_BECAUSE)
    return f"{cause.partition(': ')[2] or 'a task exited early'} ({outcome.rpartition(': ')[2]})" if cause else message
