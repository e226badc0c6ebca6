"""Stops a command that would do harm, unless the user consents. No other code lets a terminal decide about harm."""

from __future__ import annotations

from collections.abc import Sequence

import click

from cli.api.errors import CliError
from cli.escape import echo, escape_controls_keep_newlines
from cli.show.prompt import confirm, is_interactive

NOTHING_CHANGED = "Nothing was changed."

yes_option = click.option("-y", "--yes", is_flag=True, help="Go ahead even if the command would stop to prevent harm")


class Stopped(CliError):
    """Reports the `harms` that have stopped a script."""

    def __init__(self, harms: Sequence[str]) -> None:
        advice = f"{NOTHING_CHANGED} If this is intended, run the command again with --yes."
        super().__init__("\n".join([*harms, advice]))
        self.harms = harms


def require_consent(harms: Sequence[str], *, yes: bool) -> None:
    """Call it before any change. --yes turns the harms into warnings, and a terminal only offers to type that flag.

    Raises Stopped, or SilentExit if the user declines. Both exit with 1.
    """
    harms = [*map(escape_controls_keep_newlines, dict.fromkeys(harms))]
    if not harms:
        return
    if yes:
        for harm in harms:
            echo(f"WARNING: {harm}", err=True)
    elif is_interactive():
        confirm(False, "\n".join(harms), NOTHING_CHANGED)
    else:
        raise Stopped(harms)
