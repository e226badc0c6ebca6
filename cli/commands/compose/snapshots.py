"""Implements `shoal compose commit` and `export`, which save the files of a service's container."""

from __future__ import annotations

import click

from cli.commands.compose.containers import find_containers
from cli.commands.container.commit import commit as commit_container
from cli.commands.container.commit import commit_options
from cli.commands.container.export import export as export_container
from cli.commands.container.export import output_option
from cli.flags.command import ShoalCommand
from cli.flags.shared import index_option
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.stack.current import announce_remote_project


@click.command(cls=ShoalCommand, usage="SERVICE [REPOSITORY[:TAG]]", examples=["shoal compose commit web web:debug"])
@commit_options
@index_option
@name_argument("SERVICE", "service")
@click.argument("reference", required=False, default="")
@click.pass_obj
def commit(session: CliSession, /, service: str, index: int, **options: object) -> None:
    announce_remote_project(session)
    container = find_containers(session, service, index, include_exited=True)[0]
    click.get_current_context().invoke(commit_container, name=container, **options)


@click.command(cls=ShoalCommand, usage="SERVICE", examples=["shoal compose export -o web.tar web"])
@output_option
@index_option
@name_argument("SERVICE", "service")
@click.pass_obj
def export(session: CliSession, output: str, index: int, service: str) -> None:
    container = find_containers(session, service, index, include_exited=True)[0]
    click.get_current_context().invoke(export_container, name=container, output=output)
