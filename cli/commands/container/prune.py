"""Implements `shoal container prune`."""

from __future__ import annotations

import click

from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, force_option
from cli.session import CliSession
from cli.show.prompt import confirm
from cli.stack.confirm.announce import announce_remote_target
from common.text.sizes import format_size


@click.command(cls=ShoalCommand, examples=["shoal container prune -f --filter until=24h"])
@filter_option("until=24h", "--filter")
@force_option
@click.pass_obj
def prune(session: CliSession, filters: dict[str, list[str]], force: bool) -> None:
    announce_remote_target(session, "Stopped containers")
    confirm(force, "This will remove all stopped containers.")
    report = session.client.post("/containers/prune", filters=filters)
    if report.get("ContainersDeleted"):
        print("Deleted Containers:", *report["ContainersDeleted"], "", sep="\n")
    print(f"Total reclaimed space: {format_size(report.get('SpaceReclaimed') or 0)}")
