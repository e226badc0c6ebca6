"""Why an update was given up: in Docker's words, which programs read, and in short."""

from __future__ import annotations

_BECAUSE = " due to failure or early termination of task "


def format_update_failure(what: str, task_id: str, error: str) -> str:
    """`what` became of the update: "update paused"."""
    return f"{what}{_BECAUSE}{task_id}: {error}"


def summarize_update_failure(message: str) -> str:
    """The error first: "exit 1 (update paused)". Any other message stays as it is."""
    what, _, cause = message.partition(_BECAUSE)
    return f"{cause.partition(': ')[2] or 'a task ended early'} ({what.rpartition(': ')[2]})" if cause else message
