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

    `inapplicable` is a command that the message names for another situation.
    """

    prepare: Callable[[Team], None]
    says: str
    remedies: Sequence[Remedy]
    inapplicable: str = ""


def accept(has: str = "", lacks: str = "") -> Remedy:
    return Remedy("shoal up --yes", Team.run_once, has, lacks)
