"""Implements `shoal network rotate-keys`."""

from __future__ import annotations

from cli.commands.swarm.current import update_swarm
from cli.flags import grammar
from cli.flags.grammar import command
from cli.session import Session


@command(examples=["shoal network rotate-keys"])
@grammar.pass_session
def rotate_keys(session: Session) -> None:
    """Each node creates a new key, sends it to the others, and uses it some seconds later. Connections continue. Nodes also do this
    by themselves every twelve hours."""
    update_swarm(session, {}, rotateNetworkKeys=True)
