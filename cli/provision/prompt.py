"""Shows a plan and asks for approval."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence

from cli.api.errors import SilentExit
from cli.escape import escape_control_chars
from cli.flags import grammar
from cli.provision.findings import NOTHING_CHANGED, Finding
from cli.show.prompt import is_interactive
from cli.show.table import print_table


def show_plan(rows: Sequence[Sequence[str]], warnings: Iterable[Finding]) -> None:
    """Print a table whose first row is the header, followed by the warnings."""
    print_table([[escape_control_chars(cell) for cell in row] for row in rows], trunc=False)
    print_warnings(warnings)
    print(flush=True)


def print_warnings(warnings: Iterable[Finding]) -> None:
    for warning in warnings:
        grammar.echo(f"WARNING: {warning}", err=True)


def confirm_plan(*, yes: bool) -> None:
    """Ask on a terminal, unless `yes`. Scripts continue. Raises SilentExit if the user declines."""
    if yes or not is_interactive():
        return
    print("Continue? [y/N] ", end="", flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        grammar.echo(NOTHING_CHANGED, err=True)
        raise SilentExit(1)
