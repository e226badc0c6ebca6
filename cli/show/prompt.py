"""Prompts for confirmation before destructive operations."""

from __future__ import annotations

from cli.api.errors import SilentExit
from cli.flags import grammar


def confirm(force: bool, warning: str) -> None:
    """Prompt for confirmation, unless `force`. Raises SilentExit if the user declines."""
    if force:
        return
    try:
        answer = input(f"WARNING! {warning}\nAre you sure you want to continue? [y/N] ")
    except EOFError:
        answer = ""
    if answer.strip().lower() not in ("y", "yes"):
        grammar.echo("Nothing was removed.", err=True)
        raise SilentExit(1)
