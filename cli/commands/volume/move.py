"""Implements `shoal volume move`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from cli.api.clock import PollTimer
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.commands.volume.manage import CLUSTER_VOLUMES_PATH
from cli.flags.command import ShoalCommand
from cli.names.arguments import complete_argument, name_argument
from cli.names.volumes import resolve_volume_name
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target

if TYPE_CHECKING:
    from common.responses.volumes import ClusterVolumeJson, VolumeLossJson

POLL_INTERVAL = 0.5  # seconds


@click.command(cls=ShoalCommand, usage="VOLUME NODE", examples=["shoal volume move shop_data node3"])
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the move to complete")
@name_argument("VOLUME")
@click.argument("node", metavar="NODE", shell_complete=complete_argument)
@click.pass_obj
def move(session: CliSession, name: str, node: str, detach: bool) -> None:
    """The data is copied while the services keep running.

    The services then stop for the final sync and restart on the new node. Their other volumes move too. To cancel a move, move the
    volume to its current node.
    """
    announce_remote_target(session, "Volume", name)
    name = resolve_volume_name(session.client, name)
    known_losses = find_cluster_volume(session, name).get("Losses") or ()
    session.client.post(object_path(CLUSTER_VOLUMES_PATH, name, "move"), {"Node": node})
    if not detach:
        print(f"{name} is on {wait_for_move(session, name, known_losses)}")


def wait_for_move(session: CliSession, name: str, known_losses: Sequence[VolumeLossJson]) -> str:
    """Print the progress of a move or revert, and return the name of the new primary.

    Raises CliError if the volume failed over instead, stayed on its node or went to another one.
    """
    volume = find_cluster_volume(session, name)
    target, last_phase = volume.get("Moving") or volume["Home"], ""
    timer = PollTimer(session.client.clock, POLL_INTERVAL)
    while volume.get("Moving") or volume.get("RevertTo"):
        if (phase := _describe_move_phase(volume)) != last_phase:
            last_phase = phase
            print(phase)
        timer.sleep()
        volume = find_cluster_volume(session, name)
    known_times = {loss["At"] for loss in known_losses}
    losses = [
        f"{loss['Message']}: {loss['Next']}" for loss in volume.get("Losses") or () if loss["At"] not in known_times
    ]
    if errors := [*filter(None, (volume.get("Note"), *losses))]:
        raise CliError("\n".join(errors))
    if volume["Home"] != target:
        raise CliError(f"the move to node {target} was canceled or redirected: {name} is on {volume['Home']}")
    return target


def find_cluster_volume(session: CliSession, name: str) -> ClusterVolumeJson:
    volumes: list[ClusterVolumeJson] = session.client.get(f"/{CLUSTER_VOLUMES_PATH}")
    matches = (volume for volume in volumes if volume["Name"] == name)
    removed: ClusterVolumeJson = {"Name": name, "Home": "no node (the volume was removed)", "Nodes": [], "Services": []}
    return next(matches, removed)


def _describe_move_phase(volume: ClusterVolumeJson) -> str:
    target = volume.get("Moving")
    error = f" ({text})" if (text := volume.get("Trouble")) else ""
    if revert_to := volume.get("RevertTo"):
        return f"switching to {revert_to} on {target or volume['Home']}{error}"
    if volume.get("Closed"):
        return f"services are stopped for the final sync to {target}{error}"
    return f"copying to {target} while services keep running{error}"
