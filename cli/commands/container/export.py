"""Implements `shoal export`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.show.files import save_stream

output_option = click.option(
    "-o", "--output", default="", metavar="FILE", help="Write to a file instead of standard output"
)


@click.command(
    cls=ShoalCommand, usage="CONTAINER", examples=["shoal export -o web.tar web", "shoal export web | tar t"]
)
@output_option
@name_argument("CONTAINER")
@click.pass_obj
def export(session: CliSession, output: str, name: str) -> None:
    save_stream(lambda: session.client.stream("GET", object_path("containers", name, "export")), output)
