"""Declares the result of a check."""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple


class Severity(Enum):
    """Selects what a finding does. With --yes, and in a plan, no finding asks, and only an ERROR stops."""

    REMINDER = auto()  # an earlier deploy has reported it, so only a plan prints it
    NOTE = auto()  # is added to the plan's notes
    ADVICE = auto()  # is printed as a warning, and never asks
    QUESTION = auto()  # asks on a terminal, and is otherwise silent
    WARNING = auto()  # asks on a terminal, and warns a script
    STOP = auto()  # asks on a terminal, and stops a script
    ERROR = auto()  # always fails, like an invalid compose file


class Finding(NamedTuple):
    """Describes something that the user may not intend, and its remedy. With `in_plan`, a plan lists it in its notes.

    `remedy` repeats the line of `text` that advises commands, which the dashboard leaves out.
    """

    text: str
    severity: Severity = Severity.WARNING
    in_plan: bool = False
    remedy: str = ""
