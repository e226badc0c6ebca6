"""Implements `shoal compose cp`."""

from __future__ import annotations

import click

from cli.api.errors import CliError
from cli.commands.compose.containers import find_containers
from cli.commands.container.cp import copy_files, copy_options
from cli.copy.paths import parse_copy_path
from cli.flags.command import ShoalCommand
from cli.flags.shared import index_option
from cli.session import CliSession
from cli.stack.current import announce_remote_project


@click.command(
    cls=ShoalCommand,
    usage="SERVICE:PATH PATH|-  or  PATH|- SERVICE:PATH",
    examples=["shoal compose cp web:/var/log/app.log ."],
)
@copy_options
@click.option("--all", is_flag=True, expose_value=False, help="Accepted for compatibility: copies go to all tasks")
@index_option
@click.pass_obj
def cp(session: CliSession, archive: bool, follow_link: bool, index: int, source: str, target: str) -> None:
    """Copies from the service's first task, or to all of its tasks. They do not have to be running."""
    src, dest = parse_copy_path(source), parse_copy_path(target)
    if bool(src.container) == bool(dest.container):
        raise click.UsageError("exactly one of the paths must be in a service, as SERVICE:PATH")
    if dest.container:
        announce_remote_project(session)
    containers = find_containers(session, src.container or dest.container, index, include_exited=True)
    if src.container:
        copy_files(session.client, src._replace(container=containers[0]), dest, owners=archive, follow=follow_link)
        return
    if src.is_stdio and len(containers) > 1:
        raise CliError(f"standard input can be copied to only one task of {dest.container}: select it with --index")
    for container in containers:
        copy_files(session.client, src, dest._replace(container=container), owners=archive, follow=follow_link)
