"""Implements `shoal network rotate-keys`."""

from __future__ import annotations

import click

from cli.commands.swarm.current import update_swarm
from cli.flags.command import ShoalCommand
from cli.session import CliSession


@click.command(cls=ShoalCommand, examples=["shoal network rotate-keys"])
@click.pass_obj
def rotate_keys(session: CliSession) -> None:
    """Each node generates a new key, distributes it, and starts using it a few seconds later.

    Connections are not interrupted. Keys are also rotated automatically every 12 hours.
    """
    update_swarm(session, {}, rotateNetworkKeys=True)
