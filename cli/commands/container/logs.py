"""Implements `shoal logs`."""

from __future__ import annotations

from typing import Any

import click

from cli.api.errors import ApiError, CliError, StackNotDeployed
from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.flags.logs import build_log_query, log_options
from cli.names.arguments import names_argument, project_name_option, qualify_name
from cli.names.containers import resolve_services, run_on_container_or_services
from cli.names.services import ServiceOrStackMatch, local_project_name
from cli.session import CliSession, ProjectFlags
from cli.show.log_search import check_context_support
from cli.terminal.frames import copy_raw_to_stdout, demux_frames_to_stdio


@click.command(
    cls=ShoalCommand,
    usage="[CONTAINER|STACK|SERVICE...]",
    examples=[
        "shoal logs -f --tail 100 web",
        "shoal logs --since 10m shop_web",
        "shoal logs -f shop",
        "shoal logs --since 3d --grep 'timeout|refused'",
        "shoal logs --since 12h --grep KeyError -B 20 web",
    ],
)
@click.option("--details", is_flag=True, help="Show extra details provided by the log driver")
@log_options
@project_name_option
@names_argument("CONTAINER|SERVICE|STACK", required=False)
@click.pass_obj
def logs(session: CliSession, /, project: str, names: tuple[str, ...], **options: Any) -> None:
    """Without a name, shows the logs of the project in the current directory.

    With --since, --until or --grep, the logs of a stack or service include those of its removed tasks.
    """
    query = build_log_query(options)
    client = session.client
    session.project_flags = ProjectFlags(project=project)
    names = tuple(qualify_name(project, name) for name in names)

    def print_container_logs(name: str) -> None:
        tty = client.get(object_path("containers", name, "json"))["Config"]["Tty"]
        with client.stream("GET", object_path("containers", name, "logs"), query=query) as response:
            if query["grep"] and "shoal-filtered" not in response.headers:  # Docker Engine ignores the parameter
                raise CliError("--grep requires a Shoal daemon")
            check_context_support(query, response.headers)
            copy = copy_raw_to_stdout if tty else demux_frames_to_stdio
            copy(response.chunks())

    def print_services_logs(match: ServiceOrStackMatch) -> None:
        from cli.commands.stack.logs import print_service_logs

        print_service_logs(client, match, query)

    try:
        if len(names) == 1:
            run_on_container_or_services(client, names[0], print_container_logs, print_services_logs)
        else:
            print_services_logs(_match_services(session, names))
    except CliError as error:
        is_missing = isinstance(error, StackNotDeployed) or (isinstance(error, ApiError) and error.status == 404)
        if not is_missing or len(names) > 1:
            raise
        from cli.commands.stack.logs import print_removed_logs

        print_removed_logs(client, error, query, project or local_project_name(), names=names)


def _match_services(session: CliSession, names: tuple[str, ...]) -> ServiceOrStackMatch:
    """Return the named services, or the current project if there are no names."""
    from cli.stack.current import match_current_project

    if not names:
        return match_current_project(session, "CONTAINER|SERVICE|STACK")
    services = {service["ID"]: service for name in names for service in resolve_services(session.client, name)}
    return ServiceOrStackMatch([*services.values()])
