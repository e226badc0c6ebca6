"""Prompts for confirmation before destructive operations."""

from __future__ import annotations

import sys

from cli.api.errors import SilentExit
from cli.escape import echo


def is_interactive() -> bool:
    """Return whether a user can see a prompt and answer it."""
    return sys.stdin is not None and sys.stdin.isatty() and sys.stdout.isatty()


def ask(question: str) -> str:
    """Return the answer in lowercase, or "" at the end of the input."""
    try:
        return input(f"{question} ").strip().lower()
    except EOFError:
        return ""


def ask_yes_or_no(question: str) -> bool:
    return ask(f"{question} [y/N]") in ("y", "yes")


def confirm(force: bool, warning: str, declined: str = "Nothing was removed.") -> None:
    """Prompt for confirmation, unless `force`. Raises SilentExit if the user declines."""
    if not force and not ask_yes_or_no(f"WARNING! {warning}\nAre you sure you want to continue?"):
        echo(declined, err=True)
        raise SilentExit(1)
