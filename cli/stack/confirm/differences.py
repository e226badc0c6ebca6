"""Confirms, with one prompt, everything that a deploy would change only because of the checkout that it runs in."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from cli.api.errors import CliError
from cli.escape import echo, escape_controls_keep_newlines
from cli.show.prompt import confirm, is_interactive


class CheckoutDifference(NamedTuple):
    """Describes a difference and its remedy. Without a terminal it is a warning, unless it `stops_script`."""

    text: str
    stops_script: bool = False


def confirm_differences(differences: Sequence[CheckoutDifference], *, prompt: bool) -> None:
    """Only warn if `prompt` is false. Raises SilentExit if the user declines, and CliError if a script has to stop."""
    if not differences:
        return
    texts = [escape_controls_keep_newlines(difference.text) for difference in differences]
    if prompt and is_interactive():
        confirm(False, "\n".join(texts), "Nothing was changed.")
    elif prompt and any(difference.stops_script for difference in differences):
        raise CliError("\n".join([*texts, "Nothing was changed. If this is intended, run `shoal up --yes`."]))
    else:
        for text in texts:
            echo(f"WARNING: {text}", err=True)
