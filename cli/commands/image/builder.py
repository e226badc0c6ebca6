"""Implements `shoal builder prune`."""

from __future__ import annotations

from typing import Any

import click

from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, force_option
from cli.flags.types import BYTES
from cli.session import CliSession
from cli.show.prompt import confirm
from cli.stack.confirm.announce import announce_remote_target
from common.text.sizes import format_size


@click.command(cls=ShoalCommand, examples=["shoal builder prune -f", "shoal builder prune -a --filter until=48h"])
@click.option("-a", "--all", "everything", is_flag=True, help="Remove all build cache, not just dangling entries")
@filter_option("until=24h", "--filter")
@force_option
@click.option("--keep-storage", type=BYTES, help="Amount of the most recently used cache to keep")
@click.pass_obj
def prune(
    session: CliSession, everything: bool, filters: dict[str, list[str]], force: bool, keep_storage: int | None
) -> None:
    announce_remote_target(session, "Build cache")
    what = "all build cache" if everything else "all dangling build cache"
    confirm(force, f"This will remove {what}.")
    query: dict[str, Any] = {"all": everything or None, "filters": filters or None, "keep-storage": keep_storage}
    report = session.client.post("/build/prune", **query)
    if report.get("CachesDeleted"):
        print("Deleted build cache objects:")
        print("\n".join(report["CachesDeleted"]))
        print()
    print(f"Total reclaimed space: {format_size(report.get('SpaceReclaimed') or 0)}")
