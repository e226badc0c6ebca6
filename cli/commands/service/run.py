"""Implements `shoal service run`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.errors import SilentExit
from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.names.project_services import fetch_service
from cli.service.runs import follow_job_run
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target

if TYPE_CHECKING:
    from common.responses.services import JobRunJson


@click.command(
    cls=ShoalCommand,
    usage="JOB [ARG...]",
    interspersed=False,
    examples=["shoal service run backup", "shoal service run -d migrate --dry-run"],
)
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the run to finish")
@click.argument("name", metavar="JOB")
@click.argument("words", nargs=-1)
@click.pass_obj
def run(session: CliSession, detach: bool, name: str, words: tuple[str, ...]) -> None:
    """Streams the job's output and exits with its exit code. ARGs replace the job's configured arguments."""
    announce_remote_target(session, "Service", name)
    service = fetch_service(session.client, name)
    body = {"Args": list(words)} if words else {}
    started: JobRunJson = session.client.post(object_path("shoal/v1/cluster/services", service["ID"], "run"), body)
    number = started["Run"]
    if detach:
        print(number)
        return
    raise SilentExit(follow_job_run(session.client, service["ID"], number))
