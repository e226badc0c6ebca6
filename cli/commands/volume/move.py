"""Implements `shoal volume move`."""

from __future__ import annotations

import time

from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.commands.volume.manage import CLUSTER_VOLUMES_PATH
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.session import CliSession

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

POLL_INTERVAL = 0.5  # seconds


@command(usage="VOLUME NODE", examples=["shoal volume move shop_data node3"])
@grammar.option("-d", "--detach", is_flag=True, help="Do not wait for the move to complete")
@name_argument("VOLUME")
@grammar.argument("node", metavar="NODE")
@grammar.pass_session
def move(session: CliSession, name: str, node: str, detach: bool) -> None:
    """The data is copied while the services keep running.

    The services then stop for the final sync and restart on the new node. Their other volumes move too. To cancel a move, move the
    volume to its current node.
    """
    session.client.post(object_path(CLUSTER_VOLUMES_PATH, name, "move"), {"Node": node})
    if detach:
        return
    last_phase = ""
    while (volume := _find_volume(session, name)).get("Moving"):
        if (phase := _describe_move_phase(volume)) != last_phase:
            last_phase = phase
            print(last_phase)
        time.sleep(POLL_INTERVAL)
    if volume.get("Note"):
        raise CliError(volume["Note"])
    print(f"{name} is on {volume['Home']}")


def _find_volume(session: CliSession, name: str) -> dict[str, Any]:
    matches = (volume for volume in session.client.get(f"/{CLUSTER_VOLUMES_PATH}") if volume["Name"] == name)
    return next(matches, {"Home": "no node (the volume was removed)"})


def _describe_move_phase(volume: dict[str, Any]) -> str:
    if volume["Closed"]:
        return f"services are stopped for the final sync to {volume['Moving']}"
    error = f" ({volume['Trouble']})" if volume["Trouble"] else ""
    return f"copying to {volume['Moving']} while services keep running{error}"
