"""Implements `shoal network rotate-keys`."""

from __future__ import annotations

from cli.commands.swarm.current import update_swarm
from cli.flags import grammar
from cli.flags.grammar import command
from cli.session import CliSession


@command(examples=["shoal network rotate-keys"])
@grammar.pass_session
def rotate_keys(session: CliSession) -> None:
    """Each node generates a new key, distributes it, and starts using it a few seconds later.

    Connections are not interrupted. Keys are also rotated automatically every 12 hours.
    """
    update_swarm(session, {}, rotateNetworkKeys=True)
