"""Implements `shoal service rm`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.names.arguments import names_argument
from cli.names.project_services import fetch_service
from cli.names.removal import remove_by_any_name
from cli.session import CliSession
from cli.show.objects import for_each_name
from cli.stack.confirm.announce import announce_remote_target


@click.command(cls=ShoalCommand, usage="SERVICE [SERVICE...]")
@names_argument("SERVICE")
@click.pass_obj
def rm(session: CliSession, names: tuple[str, ...]) -> None:
    def remove(name: str) -> None:
        session.client.delete(object_path("services", name))

    def resolve(name: str) -> str:
        return str(fetch_service(session.client, name)["Spec"]["Name"])

    announce_remote_target(session, "Service", *names)
    for_each_name(names, lambda name: remove_by_any_name("service", name, remove, resolve))
