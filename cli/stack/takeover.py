"""Asks before `shoal up` replaces the services of what may be another project in a directory of the same name."""

from __future__ import annotations

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.compose.find import ComposeProject
from cli.escape import escape_control_chars
from cli.show.prompt import confirm, is_interactive
from cli.stack.request import stack_api_path


def confirm_service_takeover(client: DaemonClient, project: ComposeProject) -> None:
    """Prompt on a terminal. Scripts get a note in the plan instead. Raises SilentExit if the user declines."""
    if not (project.keep_orphans and is_interactive()):
        return
    try:
        origins: dict[str, str] = client.get(stack_api_path(project.name)).get("Directories") or {}
    except ApiError:  # the stack is new, and the deploy reports any other error
        return
    here = project.directory
    if replaced := [key for key in project.only or project.compose["services"] if origins.get(key, here) != here]:
        warning = (
            f"This replaces {', '.join(replaced)} of stack {project.name}, deployed from {origins[replaced[0]]}. "
            "If that is another project, use -p to give this one its own name."
        )
        confirm(False, escape_control_chars(warning), "Nothing was deployed.")
