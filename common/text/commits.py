"""Formats the Git commit that a revision was deployed from."""

from __future__ import annotations

MAX_SUBJECT_LENGTH = 200  # characters
MAX_AUTHOR_LENGTH = 100  # characters
SHORT_COMMIT_LENGTH = 12


def format_commit(commit: str, subject: str = "", *, uncommitted: bool = False) -> str:
    text = commit[:SHORT_COMMIT_LENGTH]
    if subject:
        text += f" ({subject})"
    if uncommitted:
        text += " with uncommitted changes"
    return text
