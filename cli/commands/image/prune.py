"""Implements `shoal image prune`."""

from __future__ import annotations

import click

from cli.commands.image.rm import print_removed_images
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, force_option
from cli.session import CliSession
from cli.show.prompt import confirm
from common.text.sizes import format_size


@click.command(cls=ShoalCommand, examples=["shoal image prune -f", "shoal image prune -a --filter until=240h"])
@click.option(
    "-a",
    "--all",
    "everything",
    is_flag=True,
    help="Remove all unused images, not just dangling ones",
)
@filter_option("until=24h, label=key", "--filter")
@force_option
@click.pass_obj
def prune(session: CliSession, everything: bool, filters: dict[str, list[str]], force: bool) -> None:
    what = "images without at least one container associated to them" if everything else "dangling images"
    confirm(force, f"This will remove all {what}.")
    report = session.client.post("/images/prune", filters={**filters, "dangling": ["false" if everything else "true"]})
    if report.get("ImagesDeleted"):
        print("Deleted Images:")
        print_removed_images(report["ImagesDeleted"])
        print()
    print(f"Total reclaimed space: {format_size(report.get('SpaceReclaimed') or 0)}")
