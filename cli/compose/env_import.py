"""Reads the file of `shoal env import`. It is stricter than a deploy, because a misread value would be stored and masked."""

from __future__ import annotations

import os
from collections.abc import Mapping

from cli.api.errors import CliError
from cli.compose.diagnostics import reporting_compose_errors
from cli.escape import echo
from common.compose.variables import LOCAL_ONLY_VARIABLES, check_variable
from common.composefile.dotenv import parse_dotenv
from common.composefile.reader import ProjectFileReader


@reporting_compose_errors()
def read_variables_to_import(path: str, stored: Mapping[str, str], *, is_raw: bool = False) -> dict[str, str]:
    """Return the file's variables. References resolve to earlier lines, the shell and `stored`, in that order. Raises CliError."""
    label = "standard input" if path == "-" else path
    text = ProjectFileReader().read_text(path)
    if is_raw:
        values = _parse_raw_lines(text, label)
    else:
        values = parse_dotenv(text, label, {}, {**stored, **os.environ}, _reject_unset_variable, requires_values=True)
    for name in LOCAL_ONLY_VARIABLES:
        if values.pop(name, None) is not None:
            echo(f"Skipping {name}, which is needed to find the stack: set it wherever you deploy from", err=True)

    if not values:
        raise CliError(f"{label} has no variables to store: expected lines of NAME=VALUE")
    for name, value in values.items():
        check_variable(name, value)
    return values


def _parse_raw_lines(text: str, label: str) -> dict[str, str]:
    """Parse a file with `format: raw`, in which quotes and $ are literal."""
    values = {}
    for number, line in enumerate(text.split("\n"), 1):
        name, equals, value = line.lstrip().removesuffix("\r").partition("=")
        if not line.strip() or name.startswith("#"):
            continue
        if not equals:
            raise CliError(f"{label}, line {number}: expected NAME=VALUE")
        values[name] = value
    return values


def _reject_unset_variable(name: str, location: str) -> None:
    """Leave the name out of the message, because it is often the rest of a password."""
    raise CliError(f"{location}: the value refers to a variable that is not set: for a literal $, use single quotes")
