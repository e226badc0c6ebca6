"""Prompts for confirmation before destructive operations."""

from __future__ import annotations

import sys

from cli.api.errors import SilentExit
from cli.escape import echo


def is_interactive() -> bool:
    """Return whether a user can see a prompt and answer it."""
    return sys.stdin is not None and sys.stdin.isatty() and sys.stdout.isatty()


def confirm(force: bool, warning: str, declined: str = "Nothing was removed.") -> None:
    """Prompt for confirmation, unless `force`. Raises SilentExit if the user declines."""
    if force:
        return
    try:
        answer = input(f"WARNING! {warning}\nAre you sure you want to continue? [y/N] ")
    except EOFError:
        answer = ""
    if answer.strip().lower() not in ("y", "yes"):
        echo(declined, err=True)
        raise SilentExit(1)
