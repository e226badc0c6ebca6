"""Implements `shoal compose logs`, `stop`, `start` and `restart`."""

from __future__ import annotations

import os
from typing import Any

import click

from cli.api.errors import CliError
from cli.api.node_info import is_development_node
from cli.api.urls import object_path
from cli.commands.stack.logs import is_search, print_service_logs
from cli.consent import yes_option
from cli.flags.command import ShoalCommand
from cli.flags.logs import build_log_query, log_options
from cli.flags.shared import stop_timeout_option
from cli.names.actions import request_start, restart_services_in_order, start_services_and_wait, stop_services_and_wait
from cli.names.arguments import names_argument
from cli.names.dependencies import find_dependencies
from cli.names.services import Service, ServiceOrStackMatch, has_tty
from cli.session import CliSession
from cli.show.logs import stream_logs
from cli.stack.current import (
    announce_remote_project,
    create_selector,
    current_project_name,
    find_project_services,
    find_services_to_start,
    find_services_to_stop,
)
from cli.stack.log_prefixer import ComposeLogPrefixer
from cli.stack.options import project_options_from
from cli.stack.replicas import find_replica_tasks
from cli.stack.undeployed_files import warn_about_undeployed_files

_services_argument = names_argument("SERVICE", required=False)


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose logs -f --tail 20 web worker"])
@log_options
@click.option("--index", type=click.IntRange(min=0), default=0, help="Only show this replica of one service")
@click.option("--no-color", is_flag=True, help="Do not color the prefixes")
@click.option("--no-log-prefix", is_flag=True, help="Do not prefix lines with the task's name")
@_services_argument
@click.pass_obj
def logs(
    session: CliSession, /, names: tuple[str, ...], index: int, no_color: bool, no_log_prefix: bool, **options: Any
) -> None:
    if no_color:
        os.environ["NO_COLOR"] = "1"
    query = build_log_query(options)
    if index:
        _print_replica_logs(session, names, index, query, prefix=not no_log_prefix)
        return

    services = find_project_services(session, names, skip_undeployed=not is_search(query))
    if services or is_search(query):
        match = ServiceOrStackMatch(services, "" if names else current_project_name(session))
        print_service_logs(session.client, match, query, prefix=not no_log_prefix)


def _print_replica_logs(
    session: CliSession, names: tuple[str, ...], index: int, query: dict[str, Any], *, prefix: bool
) -> None:
    """Print the log of the replica's current task."""
    if len(names) != 1:
        raise click.UsageError("--index requires exactly one service")
    (service,) = find_project_services(session, names)
    task = find_replica_tasks(session.client, service, index, include_exited=True)[-1]

    tty = has_tty(service)
    prefixer = ComposeLogPrefixer(session.client, [service]) if prefix and not tty else None
    path = object_path("tasks", task["ID"], "logs")
    stream_logs(session.client, path, {**query, "details": prefixer is not None}, prefixer, details=False, tty=tty)


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@stop_timeout_option
@yes_option
@_services_argument
@click.pass_obj
def stop(session: CliSession, timeout: int | None, yes: bool, names: tuple[str, ...]) -> None:
    announce_remote_project(session)
    services = find_services_to_stop(session, names, "stop", yes=yes)
    stop_services_and_wait(session.client, services, timeout, is_named=bool(names))


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@click.option("--wait", is_flag=True, expose_value=False, help="Accepted for compatibility: `start` always waits")
@click.option(
    "--wait-timeout",
    type=click.IntRange(min=0),
    default=0,
    metavar="SECONDS",
    help="Fail if the services are not healthy within this time",
)
@_services_argument
@click.pass_obj
def start(session: CliSession, wait_timeout: int, names: tuple[str, ...]) -> None:
    """Also starts their stopped dependencies. Migrations and optional dependencies are included only on a development node."""
    announce_remote_project(session)
    services = find_services_to_start(session, names)
    if not services and not find_project_services(session):
        raise CliError(f"stack {current_project_name(session)} has no services to start: run `shoal up` to deploy it")
    if names:
        _start_dependencies(session, services)
    start_services_and_wait(session.client, services, wait_timeout)


def _start_dependencies(session: CliSession, services: list[Service]) -> None:
    if not any(service["Spec"].get("DependsOn") for service in services):
        return

    deployed = find_project_services(session)
    is_development = is_development_node(session.client.get("/info"))
    if is_development:
        dependencies = find_dependencies(services, deployed, only_blocking=False)
    else:
        stopped = [service for service in services if service.get("Stopped")]
        dependencies = find_dependencies(stopped, deployed, only_blocking=True)
    if stopped_dependencies := [service for service in dependencies if service.get("Stopped")]:
        scope = create_selector(session).describe_start(services) if is_development else None
        request_start(session.client, stopped_dependencies, scope=scope)


@click.command(cls=ShoalCommand, usage="[SERVICE...]")
@click.option("--no-deps", is_flag=True, help="Do not restart services that depend on these with `restart: true`")
@stop_timeout_option
@_services_argument
@click.pass_obj
def restart(session: CliSession, no_deps: bool, timeout: int | None, names: tuple[str, ...]) -> None:
    announce_remote_project(session)
    services = find_services_to_start(session, names)
    dependents = create_selector(session).select_restart_dependents(services) if names and not no_deps else []
    restart_services_in_order(session.client, services, timeout, None, dependents=dependents)
    warn_about_undeployed_files(session.client, project_options_from(session, {}), services)
