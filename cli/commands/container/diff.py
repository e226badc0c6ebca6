"""Implements `shoal diff`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument
from cli.session import CliSession

_CHANGE_LETTERS = {0: "C", 1: "A", 2: "D"}


@click.command(cls=ShoalCommand, usage="CONTAINER")
@name_argument("CONTAINER")
@click.pass_obj
def diff(session: CliSession, name: str) -> None:
    """Each line starts with A (added), C (changed) or D (deleted)."""
    changes = session.client.get(object_path("containers", name, "changes")) or []
    print("".join(f"{_CHANGE_LETTERS[change['Kind']]} {change['Path']}\n" for change in changes), end="")
