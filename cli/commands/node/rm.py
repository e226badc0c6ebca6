"""Implements `shoal node rm`."""

from __future__ import annotations

from functools import partial

import click

from cli.api.urls import object_path
from cli.data_loss import run_with_data_loss_check, yes_option
from cli.flags.command import ShoalCommand
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.objects import for_each_name
from cli.stack.confirm.announce import announce_remote_target


@click.command(cls=ShoalCommand, usage="NODE [NODE...]")
@click.option(
    "-f", "--force", is_flag=True, help="Remove the node even if it is not down, or has the only copy of backups"
)
@yes_option
@names_argument("NODE")
@click.pass_obj
def rm(session: CliSession, force: bool, yes: bool, names: tuple[str, ...]) -> None:
    """Names the volumes whose data only the node has. On a terminal, asks for confirmation if there are any."""

    def remove_node(name: str) -> None:
        remove = partial(session.client.delete, object_path("nodes", name), force=force)
        run_with_data_loss_check(session.client, "/shoal/v1/cluster" + object_path("node-data", name), remove, yes=yes)

    announce_remote_target(session, "Node", *names)
    for_each_name(names, remove_node)
