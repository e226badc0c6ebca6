"""Implements `shoal stack sync`, for stacks that follow a repository."""

from __future__ import annotations

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.follow.sync import describe_build_outcome, plan_for_revision, request_poll, wait_for_build
from cli.session import CliSession
from cli.show.revision_source import abbreviate_source, describe_source
from cli.show.status_area import StatusLines
from cli.stack.arguments import stack_argument
from cli.stack.commit.plan import print_plan_notes
from cli.stack.confirm.announce import announce_remote_target
from cli.stack.watch.broken_routes import require_working_routes
from cli.stack.watch.status import warn_about_unreachable_services


@click.command(cls=ShoalCommand, usage="[STACK]", examples=["git push && shoal stack sync", "shoal stack sync -d shop"])
@click.option("--accept-host-key", is_flag=True, help="Trust the changed SSH host key of the repository's server")
@click.option("--approve", is_flag=True, help="Accept the changes of deploy users, so that commits have the admin role")
@click.option("-d", "--detach", is_flag=True, help="Return once the build is queued")
@click.option("--force", is_flag=True, help="Deploy the latest commit even if it was deployed before")
@click.option("-y", "--yes", is_flag=True, help="Deploy the commit that a check has blocked")
@stack_argument()
@click.pass_obj
def sync(
    session: CliSession, accept_host_key: bool, approve: bool, detach: bool, force: bool, yes: bool, name: str
) -> None:
    """Shows the log of the latest commit's build, and waits for the services like `shoal up --wait`.

    Retries a commit that failed to build, and deploys a commit again if the stored variables have changed. Ctrl-C leaves the build
    running.
    """
    announce_remote_target(session, "Stack", name)
    client = session.client
    started_at = client.clock.monotonic()
    build = request_poll(client, name, force=force, approve=approve, yes=yes, accept_host_key=accept_host_key)
    if build is None:
        echo(f"Stack {name} has no new commit")
    elif build["Status"] == "deployed" and build["Outcome"] == "failed" and not detach:
        raise CliError(
            f"commit {describe_source(build['Source'])} failed as revision {build['Revision']}: {build['Error']}\n"
            f"Push a fix or correct a variable, then sync again. To retry it unchanged, run `shoal stack sync --force {name}`."
        )
    elif build["Status"] == "deployed" or detach:
        outcome = describe_build_outcome(build)
        verb = "has" if outcome == "failed" else "is"
        echo(f"Build {build['Number']} of commit {abbreviate_source(build['Source'])} {verb} {outcome}")
    else:
        build = wait_for_build(client, name, build["Number"])

    if build and not detach:
        _wait_for_revision(client, name, build["Revision"], started_at)


def _wait_for_revision(client: DaemonClient, stack: str, number: int, started_at: float) -> None:
    from cli.stack.watch.wait import wait_for_stack  # importing it first would delay the build

    plan = plan_for_revision(client, stack, number)
    print_plan_notes(plan)
    wait_for_stack(client, plan, StatusLines(step.get("Key", "").partition(".")[2] for step in plan["Steps"]))
    if warn_about_unreachable_services(client, stack, [step["Name"] for step in plan["Steps"]]):
        require_working_routes(client, stack, started_at)
