"""Implements `shoal image check`, which runs or configures the check for outdated images."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.clock import PollTimer
from cli.api.urls import CLUSTER_PATH
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.session import CliSession

if TYPE_CHECKING:
    from common.responses.image_updates import ImageCheckJson
    from common.responses.status import StatusJson

_PATH = f"{CLUSTER_PATH}/image-check"
_POLL_INTERVAL = 0.25  # seconds


@click.command(cls=ShoalCommand, examples=["shoal image check", "shoal image check --daily off"])
@click.option(
    "--daily", type=click.Choice(["on", "off"]), help="Turn the daily check on or off, instead of checking now"
)
@click.pass_obj
def check(session: CliSession, daily: str | None) -> None:
    """Compares the services' images and base images with their registries, as the cluster does once a day. It updates nothing."""
    client = session.client
    if daily:
        client.post(_PATH, {"Daily": daily == "on"})
        echo(f"The daily image check is {daily}")
        return

    client.post(_PATH, {"Now": True})
    state = _wait_for_check(client)
    for name, error in state["Errors"].items():
        echo(escape_control_chars(f"WARNING: cannot check {name}: {error}"), err=True)
    if not state["Daily"]:
        echo("The daily image check is off", err=True)

    status: StatusJson = client.get(f"{CLUSTER_PATH}/status")
    notices = [notice for notice in status["Notices"] if "Upgrade" in notice]
    for notice in notices:
        echo(escape_control_chars(notice["Text"]))
        echo(escape_control_chars(f"  → {notice['Remedy']}"))
    if not notices:
        echo("No outdated image was found")


def _wait_for_check(client: DaemonClient) -> ImageCheckJson:
    timer = PollTimer(client.clock, _POLL_INTERVAL)
    while True:
        state: ImageCheckJson = client.get(_PATH)
        if not state["IsPending"]:
            return state
        timer.sleep()
