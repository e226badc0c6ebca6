"""Asks before `shoal up` or `shoal down` affects the services of what may be another project in a directory of the same name."""

from __future__ import annotations

from collections.abc import Iterable

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.escape import escape_control_chars
from cli.show.prompt import confirm, is_interactive
from cli.stack.request import stack_api_path


def confirm_service_takeover(
    client: DaemonClient, stack: str, directory: str, services: Iterable[str], verb: str
) -> None:
    """Prompt on a terminal if one of the services came from another directory. Raises SilentExit if the user declines.

    `verb` is "replaces" or "removes". Scripts get a note from the manager instead.
    """
    if not is_interactive():
        return
    try:
        origins: dict[str, str] = client.get(stack_api_path(stack)).get("Directories") or {}
    except ApiError:  # the stack does not exist, and the command reports any other error
        return
    if affected := [key for key in services if origins.get(key, directory) != directory]:
        warning = (
            f"This {verb} {', '.join(affected)} of stack {stack}, deployed from {origins[affected[0]]}. "
            "If that is another project, use -p to give this one its own name."
        )
        confirm(False, escape_control_chars(warning), "Nothing was changed.")
