"""Implements `shoal create`."""

from __future__ import annotations

import click

from cli.flags.command import ShoalCommand
from cli.names.arguments import complete_argument
from cli.run.request import container_create_body, create_container, create_options
from cli.session import CliSession


@click.command(
    cls=ShoalCommand,
    usage="IMAGE [COMMAND] [ARG...]",
    interspersed=False,
    examples=["shoal create --name web -p 8080:80 nginx", "shoal start web"],
)
@create_options
@click.argument("image", metavar="IMAGE", shell_complete=complete_argument)
@click.argument("words", nargs=-1)
@click.pass_obj
def create(session: CliSession, /, **_: object) -> None:
    ctx = click.get_current_context()
    print(create_container(session.client, ctx, container_create_body(ctx)))
