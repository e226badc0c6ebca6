"""Implements `shoal cluster forget`, which prepares the store for a downgrade."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import force_option
from cli.session import CliSession
from cli.show.prompt import confirm
from cli.stack.confirm.announce import announce_remote_target

if TYPE_CHECKING:
    from common.responses.cluster import DowngradeJson

FORGET_PATH = "/shoal/v1/cluster/forget"
_WARNING = "This will remove all stack revisions, all git repository settings of stacks, and the primary node assignments of volumes."


@click.command(cls=ShoalCommand, usage="", examples=["shoal cluster forget"])
@force_option
@click.pass_obj
def forget(session: CliSession, force: bool) -> None:
    """Managers of an older version exit when they find an unknown kind of object.

    This command removes the objects that the cluster can run without and lists the rest. Services, tasks and volumes are not affected.
    """
    announce_remote_target(session, "Cluster")
    confirm(force, _WARNING)
    response: DowngradeJson = session.client.post(FORGET_PATH)
    print(f"Removed: {escape_control_chars(response['Forgotten'] or 'nothing')}.")
    if response["Left"]:
        print(
            f"Remaining: {escape_control_chars(response['Left'])}. Remove these too if the older version does not support them."
        )
