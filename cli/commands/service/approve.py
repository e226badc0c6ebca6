"""Implements `shoal service approve`, which lets a canary update continue."""

from __future__ import annotations

import click

from cli.api.urls import CLUSTER_PATH, object_path
from cli.flags.command import ShoalCommand
from cli.flags.shared import detach_option, no_progress_option
from cli.names.arguments import name_argument
from cli.names.project_services import fetch_service
from cli.service.watch import wait_for_service
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target


@click.command(cls=ShoalCommand, usage="SERVICE", examples=["shoal service approve web"])
@detach_option
@no_progress_option
@name_argument("SERVICE")
@click.pass_obj
def approve(session: CliSession, detach: bool, quiet: bool, name: str) -> None:
    announce_remote_target(session, "Service", name)
    service = fetch_service(session.client, name)
    session.client.post(
        CLUSTER_PATH + object_path("services", service["ID"], "approve"), version=service["Version"]["Index"]
    )
    print(name, flush=True)
    wait_for_service(session.client, service["ID"], detach=detach, quiet=quiet)
