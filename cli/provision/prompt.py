"""Shows a plan and prompts for confirmation."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cli.consent import NOTHING_CHANGED
from cli.escape import echo, escape_control_chars
from cli.provision.findings import Finding
from cli.show.prompt import confirm, is_interactive
from cli.show.wrapped_table import print_wrapped_table


def show_plan(rows: Sequence[Sequence[str]], warnings: Iterable[Finding]) -> None:
    """Print a table whose first row is the header, followed by the warnings."""
    print_wrapped_table([[escape_control_chars(cell) for cell in row] for row in rows])
    print_warnings(warnings)
    print(flush=True)


def print_warnings(warnings: Iterable[Finding]) -> None:
    for warning in warnings:
        echo(f"WARNING: {warning}", err=True)


def confirm_plan(*, yes: bool) -> None:
    """Prompt on a terminal, unless `yes`. Scripts continue. Raises SilentExit if the user declines."""
    confirm(yes or not is_interactive(), "This changes the hosts as listed above.", NOTHING_CHANGED)
