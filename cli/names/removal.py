"""Removes an object by the short name that it has in the local project."""

from __future__ import annotations

from collections.abc import Callable

from cli.api.errors import ApiError, CliError
from cli.escape import escape_control_chars
from cli.show.prompt import ask_yes_or_no, is_interactive


def remove_by_any_name(kind: str, name: str, remove: Callable[[str], object], resolve: Callable[[str], str]) -> None:
    """Remove `name`, or else the object that it resolves to, if a user confirms that. Raises ApiError or CliError.

    A script must use the full name, so that what it deletes does not depend on its working directory.
    """
    try:
        remove(name)
    except ApiError as error:
        if error.status != 404:
            raise
        full_name = resolve(name)
        if full_name == name:
            raise
        if not is_interactive():
            raise ApiError(error.status, f"{error.reason}. Did you mean {full_name}?") from None
        if not ask_yes_or_no(f"Remove {kind} {escape_control_chars(full_name)}?"):
            raise CliError(f"{kind} {full_name} was not removed") from None
        remove(full_name)
