"""Implements `shoal service rollback`."""

from __future__ import annotations

from cli.commands.service.update import update_service
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import detach_option, name_argument, no_progress_option
from cli.names.project_services import fetch_service
from cli.service.watch import wait_for_service
from cli.session import CliSession


@command(usage="SERVICE")
@detach_option
@no_progress_option
@name_argument("SERVICE")
@grammar.pass_session
def rollback(session: CliSession, detach: bool, quiet: bool, name: str) -> None:
    service = fetch_service(session.client, name)
    service_id = update_service(session.client, service, service["Spec"], rollback=True)
    print(name, flush=True)
    wait_for_service(session.client, service_id, detach=detach, quiet=quiet, rollback=True)
