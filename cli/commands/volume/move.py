"""Implements `shoal volume move`."""

from __future__ import annotations

import time

from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.commands.volume.manage import CLUSTER_VOLUMES_PATH
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.session import Session

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

POLL_INTERVAL = 0.5  # seconds


@command(usage="VOLUME NODE", examples=["shoal volume move shop_data node3"])
@grammar.option("-d", "--detach", is_flag=True, help="Do not wait until it is there")
@name_argument("VOLUME")
@grammar.argument("node", metavar="NODE")
@grammar.pass_session
def move(session: Session, name: str, node: str, detach: bool) -> None:
    """Its data is copied while its services run. Then these stop for a moment, for the rest, and go on there. Their other volumes go
    along. A move ends when you move the volume to where it is."""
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


def _find_volume(session: Session, name: str) -> dict[str, Any]:
    matches = (volume for volume in session.client.get(f"/{CLUSTER_VOLUMES_PATH}") if volume["Name"] == name)
    return next(matches, {"Home": "no node any more"})


def _describe_move_phase(volume: dict[str, Any]) -> str:
    if volume["Closed"]:
        return f"its services wait for the rest to come to {volume['Moving']}"
    error = f" ({volume['Trouble']})" if volume["Trouble"] else ""
    return f"it is copied to {volume['Moving']}, while its services run{error}"
