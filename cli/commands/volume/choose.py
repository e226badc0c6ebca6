"""Implements `shoal volume choose`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.urls import object_path
from cli.commands.volume.manage import CLUSTER_VOLUMES_PATH
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.names.arguments import complete_argument, name_argument
from cli.names.volumes import resolve_volume_name
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target

if TYPE_CHECKING:
    from common.responses.volumes import PendingChoiceJson


@click.command(
    cls=ShoalCommand,
    usage="VOLUME NODE",
    examples=["shoal volume choose shop_data node2", "shoal volume choose --empty shop_data node3"],
)
@click.option("--empty", is_flag=True, help="Start with an empty volume on a node that has no data")
@name_argument("VOLUME")
@click.argument("node", metavar="NODE", shell_complete=complete_argument)
@click.pass_obj
def choose(session: CliSession, name: str, node: str, empty: bool) -> None:
    """Use this when a task waits because it is unclear which node has the current data.

    The volume or replica on NODE becomes the primary. Nothing is copied, and volumes of that name on other nodes are not deleted.

    While an only manager waits for a primary that does not respond, the volume fails over once its `failover_after` has passed.
    """
    announce_remote_target(session, "Volume", name)
    name = resolve_volume_name(session.client, name)
    path = object_path(CLUSTER_VOLUMES_PATH, name, "choose")
    pending: PendingChoiceJson | None = session.client.post(path, {"Node": node, "Empty": empty})
    if pending is None:
        print(f"{name} {'starts empty' if empty else 'continues with the data'} on {node}")
        return
    for message in pending["Messages"]:
        echo(message)
