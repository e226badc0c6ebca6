"""Implements `shoal node ok-to-stop`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.errors import SilentExit
from cli.api.urls import object_path
from cli.commands.node.inspect import local_node_id
from cli.commands.system.doctor import FINDING_COLUMNS, format_findings
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.show.listing import print_list
from cli.show.style import should_use_color

if TYPE_CHECKING:
    from common.responses.doctor import NodeStopImpactJson


@click.command(
    cls=ShoalCommand,
    usage="self|NODE",
    examples=["shoal node ok-to-stop worker1", "shoal node ok-to-stop self && reboot"],
)
@list_format_option
@name_argument("NODE", "node")
@click.pass_obj
def ok_to_stop(session: CliSession, node: str, form: str) -> None:
    """Checks the manager quorum, services that run or keep data only on this node, standalone containers that would not restart, and
    the built-in registry.

    Exits with 0 if the cluster can tolerate the node's absence, and with 1 otherwise.
    """
    node_id = local_node_id(session.client) if node == "self" else node
    report: NodeStopImpactJson = session.client.get(f"{object_path('shoal/v1/cluster/nodes', node_id)}/absence")
    if form:
        print_list(report["findings"], FINDING_COLUMNS, [*FINDING_COLUMNS], form=form)
    elif report["findings"]:
        print(
            f"{escape_control_chars(report['node'])} is not safe to stop:",
            *format_findings(report["findings"], color=should_use_color()),
            sep="\n",
        )
    else:
        print(f"{escape_control_chars(report['node'])} is safe to stop.")
        if count := report["returning"]:
            print(f"Standalone containers that will restart with the node: {count}.")
    if report["findings"]:
        raise SilentExit(1)
