"""Declares the result of a check."""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple


class Severity(Enum):
    """Selects the outcome, which is the same on a terminal and in a script.

    If there is a harmless path, such as keeping a service or its image, a command takes that instead, and notes it.
    """

    NOTE = auto()  # is added to the plan's notes
    STOP = auto()  # needs the user's consent (cli/consent.py)
    ERROR = auto()  # always fails, like an invalid compose file


class Finding(NamedTuple):
    """Describes something that the user may not intend, and its remedy.

    - `remedy`: repeats the line of `text` that advises commands, which the dashboard leaves out.
    - `is_repeat`: an earlier deploy has reported this note, so only a plan prints it.
    - `needs_flag`: this stop applies even if the stack is not strict.
    """

    text: str
    severity: Severity
    remedy: str = ""
    is_repeat: bool = False
    needs_flag: bool = False
