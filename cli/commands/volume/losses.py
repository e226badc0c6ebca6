"""Implements `shoal volume ack` and `revert`, which resolve a data loss."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.commands.volume.manage import CLUSTER_VOLUMES_PATH
from cli.commands.volume.move import find_cluster_volume, wait_for_move
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument, names_argument
from cli.names.volumes import resolve_volume_name
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target


@click.command(cls=ShoalCommand, usage="VOLUME [VOLUME...]", examples=["shoal volume ack shop_data"])
@names_argument("VOLUME")
@click.pass_obj
def ack(session: CliSession, names: tuple[str, ...]) -> None:
    """No data is deleted. Set-aside volumes stay until you remove them, and `shoal volume revert` can still switch to them."""
    announce_remote_target(session, "Volume", *names)
    for given in names:
        name = resolve_volume_name(session.client, given)
        losses = find_cluster_volume(session, name).get("Losses") or ()
        session.client.post(object_path(CLUSTER_VOLUMES_PATH, name, "ack"))
        print("\n".join(f"acknowledged: {loss['Message']}" for loss in losses) or f"{name} has no loss to acknowledge")


@click.command(
    cls=ShoalCommand,
    usage="VOLUME",
    examples=["shoal volume revert shop_data", "shoal volume revert --to shop_data.before-2 shop_data"],
)
@click.option("--to", default="", metavar="NAME", help="Set-aside volume to use (default: that of the latest loss)")
@click.option("--on", default="", metavar="NODE", help="Node that has the set-aside volume")
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the switch to complete")
@name_argument("VOLUME")
@click.pass_obj
def revert(session: CliSession, name: str, to: str, on: str, detach: bool) -> None:
    """The services stop and restart on the node that has the set-aside data.

    The current data is not merged and not deleted. It is set aside in turn, so another revert undoes this one.
    """
    announce_remote_target(session, "Volume", name)
    name = resolve_volume_name(session.client, name)
    before = find_cluster_volume(session, name)
    session.client.post(object_path(CLUSTER_VOLUMES_PATH, name, "revert"), {"To": to, "Node": on})
    if not detach:
        primary = wait_for_move(session, name, before.get("Losses") or ())
        print(f"{name} is on {primary}; the data that it replaced is set aside on {before['Home']}")
