"""Implements `shoal stack cancel`, for stacks that follow a repository."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.follow.sync import builds_api_path, fetch_builds
from cli.session import CliSession
from cli.show.revision_source import abbreviate_source
from cli.stack.arguments import stack_argument
from cli.stack.checkout.user import deploying_user
from cli.stack.confirm.announce import announce_remote_target

if TYPE_CHECKING:
    from common.responses.builds import BuildJson


@click.command(cls=ShoalCommand, usage="[STACK]", examples=["shoal stack cancel shop", "shoal stack cancel -n 12 shop"])
@click.option("-n", "--number", type=int, metavar="BUILD", help="Build to cancel (default: the latest)")
@stack_argument()
@click.pass_obj
def cancel(session: CliSession, number: int | None, name: str) -> None:
    """Stops a build that is queued, running or waiting for a retry. The services keep running unchanged.

    The commit is built again only if you run `shoal stack sync`. New commits are built as usual.
    """
    announce_remote_target(session, "Stack", name)
    if number is None:
        number = _find_latest_build(session.client, name)
    build: BuildJson = session.client.post(f"{builds_api_path(name)}/{number}/cancel", by=deploying_user())
    echo(f"Canceled build {number} of commit {abbreviate_source(build['Source'])}")


def _find_latest_build(client: DaemonClient, stack: str) -> int:
    builds = fetch_builds(client, stack)["Builds"]
    if not builds:
        raise CliError(f"stack {stack} has no build to cancel")
    return builds[-1]["Number"]
