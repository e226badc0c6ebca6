"""Implements `shoal image inspect`."""

from __future__ import annotations

from functools import partial

import click

from cli.api.urls import image_api_path
from cli.flags.command import ShoalCommand
from cli.flags.shared import format_option
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.objects import print_objects


@click.command(cls=ShoalCommand, usage="IMAGE [IMAGE...]", examples=["shoal image inspect -f '{{.Config.Cmd}}' web"])
@format_option
@names_argument("IMAGE")
@click.pass_obj
def inspect(session: CliSession, form: str, names: tuple[str, ...]) -> None:
    client = session.client
    target = partial(image_api_path, action="json")
    print_objects(client.read_ahead(names, target), lambda name: client.get(target(name)), form)
