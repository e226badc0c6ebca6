"""Shows which stack a command acts on, and checks that the stack was last deployed from the same files.

Without this, a bare `shoal up` could silently replace a production stack with the development settings of the same project.
"""

from __future__ import annotations

import io
import sys
from collections.abc import Iterable
from contextlib import redirect_stderr
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject, ProjectFiles, ProjectLoader
from cli.escape import echo, escape_control_chars
from cli.session import CliSession
from cli.show.prompt import confirm, is_interactive
from cli.stack.incomplete_checkout import describe_lost_settings
from cli.stack.request import stack_api_path
from cli.stack.variables import warn_about_shadowed_variables, with_stored_variables


def load_and_announce_project(session: CliSession, loader: ProjectLoader) -> ComposeProject:
    """Load the project, and announce its target before any warnings about its files. Raises CliError."""
    loader = with_stored_variables(session.client, loader)
    warnings = io.StringIO()
    try:
        with redirect_stderr(warnings):
            project = loader.load()
        announce_target(session, project.name, project.files)
    finally:
        sys.stderr.write(warnings.getvalue())
    warn_about_shadowed_variables(project)
    return project


def announce_target(session: CliSession, stack: str, files: ProjectFiles | None) -> None:
    """Print the context, the stack and the files. The line goes to stderr, because scripts parse stdout."""
    source = f"from {files}" if files else "selected by name"
    echo(f"Stack {stack} on context {session.context_name} ({session.endpoint.url}), {source}", err=True)


def confirm_project_origin(client: DaemonClient, project: ComposeProject, *, prompt: bool = True) -> None:
    """Act like `confirm_origin` before a deploy, but raise CliError in a script if the checkout would strip the stack."""
    deployed = _fetch_stack_summary(client, project.name)
    losses = []
    if origin := deployed.get("Origin"):
        with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
            losses = [*map(escape_control_chars, describe_lost_settings(client, project, origin))]

    if not losses:
        services = (project.only or project.compose["services"]) if project.keep_orphans else ()
        _confirm_other_files(deployed, project.name, project.files, services, "replaces", prompt=prompt)
        return
    message = "\n".join([f"Stack {project.name} was last deployed with other files.", *losses])
    if not prompt:
        echo(f"WARNING: {message}", err=True)
    elif is_interactive():
        confirm(False, message, "Nothing was changed.")
    else:
        raise CliError(f"{message}\nNothing was changed. If this is intended, run `shoal up --yes`.")


def confirm_origin(
    client: DaemonClient, stack: str, files: ProjectFiles, services: Iterable[str], verb: str, *, prompt: bool
) -> None:
    """Prompt on a terminal, or else warn, if the stack was deployed from other files. Raises SilentExit if the user declines.

    A terminal is also prompted if one of the `services`, which the command "replaces" or "removes" (`verb`), came from another
    directory of the same name. Scripts get a note about those from the manager.
    """
    _confirm_other_files(_fetch_stack_summary(client, stack), stack, files, services, verb, prompt=prompt)


def _fetch_stack_summary(client: DaemonClient, stack: str) -> dict[str, Any]:
    try:
        return dict(client.get(stack_api_path(stack), summary=1))
    except ApiError as error:
        if error.status >= 500:  # the stack may exist
            raise
        return {}  # the command reports any other cause than a new stack


def _confirm_other_files(
    deployed: dict[str, Any], stack: str, files: ProjectFiles, services: Iterable[str], verb: str, *, prompt: bool
) -> None:
    change = _describe_origin_change(deployed, stack, files)
    if not (prompt and is_interactive()):
        if change:
            echo(f"WARNING: {escape_control_chars(change)}", err=True)
        return
    takeover = _describe_takeover(deployed, stack, files.directory, services, verb)
    if warnings := [escape_control_chars(text) for text in (takeover, change) if text]:
        confirm(False, "\n".join(warnings), "Nothing was changed.")


def _describe_origin_change(deployed: dict[str, Any], stack: str, files: ProjectFiles) -> str:
    origin = deployed.get("Origin")
    if not origin or (last := ProjectFiles(origin["Directory"], tuple(origin["Files"]))) == files:
        return ""
    return f"Stack {stack} was last deployed from {last}, but this command uses {files}."


def _describe_takeover(deployed: dict[str, Any], stack: str, directory: str, services: Iterable[str], verb: str) -> str:
    origins: dict[str, str] = deployed.get("Directories") or {}
    if not (affected := [key for key in services if origins.get(key, directory) != directory]):
        return ""
    return (
        f"This {verb} {', '.join(affected)} of stack {stack}, deployed from {origins[affected[0]]}. "
        "If that is another project, use -p to give this one its own name."
    )
