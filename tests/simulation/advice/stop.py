"""Declares a row of the table of stops."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from tests.simulation.advice.team import Team


class Remedy(NamedTuple):
    """`follow` gets the code in the message that starts with `quote`. Afterward, the spec of web `has` and `lacks` these texts."""

    quote: str
    follow: Callable[[Team, str], object]
    has: str = ""
    lacks: str = ""


class Stop(NamedTuple):
    """`prepare` brings about the situation in which the team's script stops with a message that contains `says`.

    `also_quotes` is a command without a remedy of its own, because it is a step of one or applies to another situation.
    """

    prepare: Callable[[Team], None]
    says: str
    remedies: Sequence[Remedy]
    also_quotes: str = ""


def accept(has: str = "", lacks: str = "") -> Remedy:
    return Remedy("--yes", Team.run_once, has, lacks)
