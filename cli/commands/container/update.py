"""Implements `shoal update`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.field import build_request_body, option_group
from cli.names.arguments import names_argument
from cli.run.resources import updatable_resource_options
from cli.session import CliSession
from cli.show.objects import for_each_name
from cli.stack.confirm.announce import announce_remote_target


@click.command(cls=ShoalCommand, usage="CONTAINER [CONTAINER...]", examples=["shoal update --memory 1g --cpus 1.5 web"])
@option_group(*updatable_resource_options(""))
@names_argument("CONTAINER")
@click.pass_obj
def update(session: CliSession, /, names: tuple[str, ...], **_: object) -> None:
    ctx = click.get_current_context()
    request = build_request_body(ctx)
    if not request:
        raise click.UsageError("you must provide one or more flags when using this command")

    def update_container(name: str) -> None:
        for warning in session.client.post(object_path("containers", name, "update"), request).get("Warnings") or []:
            echo(f"WARNING: {warning}", err=True)

    announce_remote_target(session, "Target", *names)
    for_each_name(names, update_container)
