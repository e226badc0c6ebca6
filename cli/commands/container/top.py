"""Implements `shoal top`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument
from cli.names.containers import apply_to_container
from cli.session import CliSession
from cli.show.table import print_table


@click.command(
    cls=ShoalCommand,
    usage="CONTAINER|SERVICE [ps OPTIONS]",
    interspersed=False,
    examples=["shoal top web", "shoal top web -o pid,comm"],
)
@name_argument("CONTAINER|SERVICE")
@click.argument("words", nargs=-1)
@click.pass_obj
def top(session: CliSession, name: str, words: tuple[str, ...]) -> None:
    client, options = session.client, " ".join(words) or None
    response = apply_to_container(
        client, name, lambda n: client.get(object_path("containers", n, "top"), ps_args=options)
    )
    print_table([response["Titles"], *(response["Processes"] or [])])
