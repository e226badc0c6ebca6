"""Implements `shoal container inspect`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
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
    print_objects(names, lambda n: session.client.get(object_path("containers", n, "json"), size=sizes or None), form)
