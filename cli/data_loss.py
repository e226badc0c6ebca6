"""Runs a command that may abandon data. A user on a terminal confirms it first, and a script gets warnings."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.escape import escape_control_chars
from cli.show.prompt import confirm, is_interactive

if TYPE_CHECKING:
    from common.responses.nodes import DataLossWarningsJson
    from common.responses.volumes import ClusterVolumeJson

yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation if data would be lost")


def run_with_data_loss_check(client: DaemonClient, plan_path: str, action: Callable[[], Any], *, yes: bool) -> None:
    """Run `action`, whose response lists warnings, as does a GET of `plan_path`. Raises SilentExit if the user declines."""
    confirmed = _plan_warnings(client, plan_path) if is_interactive() and not yes else []
    if confirmed:
        confirm(
            False,
            "This abandons data:" + "".join(f"\n  - {escape_control_chars(text)}" for text in confirmed),
            "Nothing was changed.",
        )
    for warning in (action() or {}).get("Warnings") or ():
        if warning not in confirmed:
            print(f"WARNING: {escape_control_chars(warning)}", file=sys.stderr)


def warn_about_removed_primaries(client: DaemonClient) -> None:
    """Name the volumes that lost their node when a new quorum was forced. The response of that request cannot carry warnings."""
    try:
        volumes: list[ClusterVolumeJson] = client.get("/shoal/v1/cluster/volumes")
    except CliError:  # the cluster has recovered, and `status` reports the same
        return
    for volume in volumes:
        if volume.get("HomeState") == "removed":
            for loss in volume.get("Losses", [])[-1:]:
                print(escape_control_chars(f"WARNING: {loss['Message']}: {loss['Next']}"), file=sys.stderr)


def _plan_warnings(client: DaemonClient, path: str) -> list[str]:
    try:
        plan: DataLossWarningsJson = client.get(path)
        return plan["Warnings"]
    except ApiError:  # an older daemon lacks the endpoint, and the action reports any other error
        return []
