"""Implements `shoal service rollback`."""

from __future__ import annotations

import click

from cli.commands.service.update import update_service
from cli.flags.command import ShoalCommand
from cli.flags.shared import detach_option, no_progress_option
from cli.names.arguments import name_argument
from cli.names.project_services import fetch_service
from cli.service.watch import wait_for_service
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target


@click.command(cls=ShoalCommand, usage="SERVICE")
@detach_option
@no_progress_option
@name_argument("SERVICE")
@click.pass_obj
def rollback(session: CliSession, detach: bool, quiet: bool, name: str) -> None:
    announce_remote_target(session, "Service", name)
    service = fetch_service(session.client, name)
    service_id = update_service(session.client, service, service["Spec"], rollback=True)
    print(name, flush=True)
    wait_for_service(session.client, service_id, detach=detach, quiet=quiet, rollback=True)
