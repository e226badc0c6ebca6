"""Selects the stack for commands that accept both a STACK argument and the options of a compose project."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from cli.api.errors import CliError
from cli.compose.find import EXIT_NO_COMPOSE_FILE, project_name
from cli.session import CliSession
from cli.stack.options import project_options_from


def select_stack(session: CliSession, name: str | None, given: Mapping[str, Any]) -> str:
    """Return `name` if it was passed, or else the current project's name, or "" outside a project. Raises UsageError, CliError."""
    options = project_options_from(session, given)
    if name == "":  # probably an unset variable, which must not select another stack
        raise click.UsageError("STACK must not be empty")
    if name is not None:
        if options.name not in ("", name) or options.files or options.directory:
            raise click.UsageError("STACK cannot be combined with options that select a project: pass only one of them")
        return name
    try:
        return project_name(options)
    except CliError as error:
        if error.exit_code != EXIT_NO_COMPOSE_FILE or options.files:
            raise
        return ""
