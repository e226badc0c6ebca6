"""Implements `shoal container inspect`."""

from __future__ import annotations

import click

from cli.api.urls import object_path, with_query
from cli.flags.command import ShoalCommand
from cli.flags.shared import format_option
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.objects import print_objects


@click.command(
    cls=ShoalCommand, usage="CONTAINER [CONTAINER...]", examples=["shoal container inspect -f '{{.State.Status}}' web"]
)
@format_option
@click.option("-s", "--size", "sizes", is_flag=True, help="Show total file sizes")
@names_argument("CONTAINER")
@click.pass_obj
def inspect(session: CliSession, form: str, sizes: bool, names: tuple[str, ...]) -> None:
    def target(name: str) -> str:
        return with_query(object_path("containers", name, "json"), {"size": sizes or None})

    client = session.client
    print_objects(client.read_ahead(names, target), lambda name: client.get(target(name)), form)
