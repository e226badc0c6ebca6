"""Implements `shoal stack sync` and `shoal stack builds`, for stacks that follow a repository."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.escape import echo, escape_controls_keep_newlines
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, no_trunc_option
from cli.flags.usage import warn_ignored
from cli.follow.sync import builds_api_path, plan_for_revision, request_poll, wait_for_build
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.show.revision_source import abbreviate_source
from cli.show.status_area import StatusLines
from cli.show.units import format_timestamp_age
from cli.stack.plan import print_plan_notes

if TYPE_CHECKING:
    from cli.show.listing import Columns

_COLUMNS: Columns = {
    "Number": ("BUILD", lambda build: str(build["Number"])),
    "QueuedAt": ("QUEUED", lambda build: format_timestamp_age(build["QueuedAt"])),
    "Commit": ("COMMIT", abbreviate_source),
    "Subject": ("SUBJECT", lambda build: build["Source"]["Subject"]),
    "Status": ("STATUS", lambda build: build["Status"]),
    "Attempts": ("ATTEMPTS", lambda build: str(build["Attempts"])),
    "Revision": ("REVISION", lambda build: str(build["Revision"] or "")),
    "Error": ("ERROR", lambda build: build["Error"].partition("\n")[0]),
}


@click.command(cls=ShoalCommand, usage="[STACK]", examples=["git push && shoal stack sync", "shoal stack sync -d shop"])
@click.option("-d", "--detach", is_flag=True, help="Return once the build is queued")
@click.option("--force", is_flag=True, help="Deploy the latest commit even if it was deployed before")
@name_argument("STACK", required=False, default=None)
@click.pass_obj
def sync(session: CliSession, detach: bool, force: bool, name: str | None) -> None:
    """Shows the log of the latest commit's build, and waits for the services like `shoal up --wait`. A failed commit is retried.

    Ctrl-C leaves the build running.
    """
    client = session.client
    stack = _require_stack(session, name)
    build = request_poll(client, stack, force=force)
    if build is None:
        echo(f"Stack {stack} has no new commit")
    elif build["Status"] == "deployed" or detach:
        echo(f"Build {build['Number']} of commit {abbreviate_source(build)} is {build['Status']}")
    else:
        build = wait_for_build(client, stack, build["Number"])

    if build and not detach:
        _wait_for_revision(client, stack, build["Revision"])


def _wait_for_revision(client: DaemonClient, stack: str, number: int) -> None:
    from cli.commands.stack.up import wait_for_stack  # importing it first would delay the build

    plan = plan_for_revision(client, stack, number)
    print_plan_notes(plan)
    wait_for_stack(client, plan, StatusLines(step["Key"].partition(".")[2] for step in plan["Steps"]))


@click.command(
    cls=ShoalCommand,
    usage="[STACK]",
    examples=["shoal stack builds shop", "shoal stack builds --log shop", "shoal stack builds --log --number 4 shop"],
)
@click.option("--log", is_flag=True, help="Print the log of a build instead")
@click.option("-n", "--number", type=int, metavar="BUILD", help="Build whose log to print (default: the latest)")
@list_format_option
@no_trunc_option
@name_argument("STACK", required=False, default=None)
@click.pass_obj
def builds(session: CliSession, log: bool, number: int | None, form: str, no_trunc: bool, name: str | None) -> None:
    """Shows the last 10 builds, newest first. `shoal stack history` shows the outcome of the revisions that they deployed."""
    from cli.show.listing import print_list  # `sync` starts sooner without it

    stack = _require_stack(session, name)
    listed = session.client.get(builds_api_path(stack))["Builds"]
    if not log:
        warn_ignored({"--number": number is not None}, "unless you also pass --log")
        print_list(listed[::-1], _COLUMNS, [*_COLUMNS], form=form, trunc=not no_trunc, minor=("Attempts", "Subject"))
        return

    warn_ignored({"--format": form, "--no-trunc": no_trunc}, "with --log")
    if not listed:
        raise CliError(f"stack {stack} has no builds: only `shoal stack follow` records them")
    if number is None:
        number = listed[-1]["Number"]
    print(escape_controls_keep_newlines(session.client.get(f"{builds_api_path(stack)}/{number}")["Log"]), end="")


def _require_stack(session: CliSession, name: str | None) -> str:
    if name is not None:
        return name
    from cli.stack.current import require_current_project  # loading compose files is slow

    return require_current_project(session, "STACK")
