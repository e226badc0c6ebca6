"""Implements `shoal top`."""

from __future__ import annotations

from cli.api.urls import object_path
from cli.flags import grammar
from cli.flags.grammar import command, trailing_args
from cli.flags.shared import name_argument
from cli.names.containers import apply_to_container
from cli.session import CliSession
from cli.show.table import print_table


@command(
    usage="CONTAINER|SERVICE [ps OPTIONS]", interspersed=False, examples=["shoal top web", "shoal top web -o pid,comm"]
)
@name_argument("CONTAINER|SERVICE")
@trailing_args()
@grammar.pass_session
def top(session: CliSession, name: str, words: tuple[str, ...]) -> None:
    client, options = session.client, " ".join(words) or None
    response = apply_to_container(
        client, name, lambda n: client.get(object_path("containers", n, "top"), ps_args=options)
    )
    print_table([response["Titles"], *(response["Processes"] or [])])
