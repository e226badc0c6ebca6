"""Defines the result of a check, and how findings are reported."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from cli.api.errors import CliError
from cli.consent import NOTHING_CHANGED

ERROR, WARNING = "error", "warning"


class Finding(NamedTuple):
    """Describes a problem and its remedy. `host` is empty if it concerns the whole cluster. An error stops the command."""

    host: str
    text: str
    severity: str = ERROR

    def __str__(self) -> str:
        return f"{self.host}: {self.text}" if self.host else self.text


def raise_errors(findings: Iterable[Finding], outcome: str = NOTHING_CHANGED) -> None:
    """Raise one CliError that lists all errors, so that the user can fix them together."""
    if errors := [f"ERROR: {finding}" for finding in findings if finding.severity == ERROR]:
        raise CliError("\n".join([*errors, outcome]))
