"""Implements `shoal node rm`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.consent import yes_option
from cli.data_loss import print_other_warnings, require_consent_to_losses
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
    """Stops if a node has the only copy of some data, unless you pass --yes."""
    announce_remote_target(session, "Node", *names)
    plan_paths = ["/shoal/v1/cluster" + object_path("node-data", name) for name in names]
    accepted = require_consent_to_losses(session.client, plan_paths, yes=yes, removed=names)

    def remove_node(name: str) -> None:
        response = session.client.delete(object_path("nodes", name), force=force)
        print_other_warnings(response, accepted)

    for_each_name(names, remove_node)
