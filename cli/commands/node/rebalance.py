"""Implements `shoal node rebalance`, which moves running tasks to new or recovered nodes."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list
from cli.stack.confirm.announce import announce_remote_target

if TYPE_CHECKING:
    from common.responses.cluster import BalanceJson, TaskMoveJson

BALANCE_PATH = "/shoal/v1/cluster/balance"
_POLL_INTERVAL = 1.0  # seconds
COLUMNS: ColumnsOf[TaskMoveJson] = {
    "ID": ("ID", lambda move: move["ID"]),
    "Task": ("TASK", lambda move: escape_control_chars(move["Task"])),
    "From": ("FROM", lambda move: escape_control_chars(move["From"])),
    "To": ("TO", lambda move: escape_control_chars(move["To"])),
}


@click.command(cls=ShoalCommand, examples=["shoal node rebalance --dry-run", "shoal node rebalance"])
@click.option("--dry-run", is_flag=True, help="Show which tasks would move")
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the tasks to move")
@list_format_option
@click.pass_obj
def rebalance(session: CliSession, dry_run: bool, detach: bool, form: str) -> None:
    """Tasks move a few at a time, and each replacement is serving before the old task stops.

    Tasks with node-local data or host ports are not moved.
    """
    announce_remote_target(session, "Tasks")
    client = session.client
    balance: BalanceJson = client.get(BALANCE_PATH, plan=True)
    moves = balance.get("Moves", [])
    if moves or form:
        print_list(moves, COLUMNS, ["Task", "From", "To"], form=form)
    else:
        print("No tasks need to move.")
    if dry_run or not moves:
        return
    client.post(BALANCE_PATH, {"Now": True})
    while not detach and _is_rebalancing(client):
        time.sleep(_POLL_INTERVAL)


def _is_rebalancing(client: DaemonClient) -> bool:
    balance: BalanceJson = client.get(BALANCE_PATH)
    return balance["UnderWay"]
