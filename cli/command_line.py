"""Remembers the running command, so that a message can show how to repeat it on another daemon."""

from __future__ import annotations

import click

_ARGUMENTS_KEY = "shoal.arguments"


def record_command_arguments(root: click.Context, args: list[str]) -> None:
    """Call it after the global options in `args` are parsed. `root.args` then holds what follows the command's name."""
    root.meta[_ARGUMENTS_KEY] = args[-len(root.args) - 1 :]


def list_command_arguments() -> list[str]:
    """Return the command line without the global options, or [] in a process that runs no command."""
    context = click.get_current_context(silent=True)
    arguments: list[str] = context.meta.get(_ARGUMENTS_KEY, []) if context else []
    return arguments
