"""Implements `shoal compose logs`, `stop`, `start` and `restart`."""

from __future__ import annotations

import os
from typing import Any

import click

from cli.api.errors import CliError
from cli.commands.stack.logs import is_search, print_service_logs
from cli.flags.command import ShoalCommand
from cli.flags.logs import log_options
from cli.flags.shared import stop_timeout_option
from cli.names.actions import restart_services_in_order, start_services_and_wait, stop_services_and_wait
from cli.names.arguments import names_argument
from cli.names.services import ServiceOrStackMatch
from cli.session import CliSession
from cli.stack.current import announce_remote_project, current_project_name, find_project_services
from cli.stack.options import project_options_from
from cli.stack.undeployed_files import warn_about_undeployed_files

_services_argument = names_argument("SERVICE", required=False)


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose logs -f --tail 20 web worker"])
@log_options
@click.option("--no-color", is_flag=True, help="Do not color the prefixes")
@click.option("--no-log-prefix", is_flag=True, help="Do not prefix lines with the task's name")
@_services_argument
@click.pass_obj
def logs(session: CliSession, /, names: tuple[str, ...], no_color: bool, no_log_prefix: bool, **query: Any) -> None:
    if no_color:
        os.environ["NO_COLOR"] = "1"
    services = find_project_services(session, names, skip_undeployed=not is_search(query))
    if services or is_search(query):
        match = ServiceOrStackMatch(services, "" if names else current_project_name(session))
        print_service_logs(session.client, match, {"stdout": True, "stderr": True, **query}, prefix=not no_log_prefix)


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@stop_timeout_option
@_services_argument
@click.pass_obj
def stop(session: CliSession, timeout: int | None, names: tuple[str, ...]) -> None:
    announce_remote_project(session)
    stop_services_and_wait(session.client, find_project_services(session, names, skip_undeployed=True), timeout)


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@_services_argument
@click.pass_obj
def start(session: CliSession, names: tuple[str, ...]) -> None:
    announce_remote_project(session)
    if not (services := find_project_services(session, names)):
        raise CliError(f"stack {current_project_name(session)} has no services to start: run `shoal up` to deploy it")
    start_services_and_wait(session.client, services)


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@click.option("--no-deps", is_flag=True, help="Do not restart services that depend on these with `restart: true`")
@stop_timeout_option
@_services_argument
@click.pass_obj
def restart(session: CliSession, no_deps: bool, timeout: int | None, names: tuple[str, ...]) -> None:
    announce_remote_project(session)
    services = find_project_services(session, names)
    restart_services_in_order(session.client, services, timeout, None, dependents=not no_deps)
    warn_about_undeployed_files(session.client, project_options_from(session, {}), services)
