"""Implements `shoal diff`."""

from __future__ import annotations

from cli.api.urls import object_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.session import CliSession

_CHANGE_LETTERS = {0: "C", 1: "A", 2: "D"}


@command(usage="CONTAINER")
@name_argument("CONTAINER")
@grammar.pass_session
def diff(session: CliSession, name: str) -> None:
    """Each line starts with A (added), C (changed) or D (deleted)."""
    for change in session.client.get(object_path("containers", name, "changes")) or []:
        print(_CHANGE_LETTERS[change["Kind"]], change["Path"])
