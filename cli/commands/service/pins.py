"""Implements `shoal service pins` and `shoal service repin`."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import click

from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.names.arguments import complete_argument, name_argument
from cli.names.project_services import fetch_service
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list
from cli.stack.confirm.announce import announce_remote_target
from cli.stack.watch.pins import PINS_PATH

if TYPE_CHECKING:
    from common.responses.services import PinJson, PinListingJson, RepinJson

_COLUMNS: ColumnsOf[PinJson] = {
    "Name": ("NAME", lambda pin: f"{pin['Service']}.{pin['Slot']}" if pin["Service"] else "-"),
    "Node": ("NODE", lambda pin: pin["Node"]),
    "NodeState": ("NODE STATE", lambda pin: pin["NodeState"]),
    "Reasons": ("PINNED BY", lambda pin: ", ".join(pin["Reasons"])),
}


@click.command(cls=ShoalCommand, examples=["shoal service pins"])
@list_format_option
@click.pass_obj
def pins(session: CliSession, form: str) -> None:
    """Pins are kept after `shoal down`, so the list includes services that no longer exist."""
    listing: PinListingJson = session.client.get(PINS_PATH)
    print_list(listing["Pins"], _COLUMNS, [*_COLUMNS], form=form, quiet="")
    if listing["SharedPaths"]:
        echo(f"Shared by all nodes: {escape_control_chars(', '.join(listing['SharedPaths']))}", err=True)


@click.command(
    cls=ShoalCommand,
    usage="SERVICE NODE",
    examples=["shoal service repin shop_db node2", "shoal service repin --from node1 shop_web node3"],
)
@click.option("--from", "source", metavar="NODE", default="", help="Repin only the tasks that are pinned to this node")
@name_argument("SERVICE")
@click.argument("node", metavar="NODE", shell_complete=complete_argument)
@click.pass_obj
def repin(session: CliSession, name: str, node: str, source: str) -> None:
    """The service restarts on NODE, together with the services that share its host paths. Nothing is copied or deleted.

    To keep the data, stop the service and copy its host paths to NODE first. Anonymous volumes start empty.

    If the service waits for a task on a node that does not respond, the wait ends. Make sure that this node is off.
    """
    announce_remote_target(session, "Service", name)
    with suppress(ApiError):  # a removed service keeps its pins
        name = fetch_service(session.client, name)["Spec"]["Name"]
    result: RepinJson = session.client.post(
        object_path(PINS_PATH.removeprefix("/"), name), {"Node": node, "Source": source}
    )
    for warning in result["Warnings"]:
        echo(f"WARNING: {escape_control_chars(warning)}", err=True)
    if not result.get("Pinned", True):
        print(escape_control_chars(f"{name} no longer waits for its previous task. It is not pinned to {node}."))
        return
    moved = ", ".join(result["Services"])
    print(escape_control_chars(f"Pinned to {node}: {moved}" if moved else f"{name} is already pinned to {node}"))
