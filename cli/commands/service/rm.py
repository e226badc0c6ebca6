"""Implements `shoal service rm`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.objects import for_each_name


@click.command(cls=ShoalCommand, usage="SERVICE [SERVICE...]")
@names_argument("SERVICE")
@click.pass_obj
def rm(session: CliSession, names: tuple[str, ...]) -> None:
    for_each_name(names, lambda n: session.client.delete(object_path("services", n)))
