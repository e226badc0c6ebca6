"""Implements `shoal node rm`."""

from __future__ import annotations

from cli.api.urls import object_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import names_argument
from cli.session import CliSession
from cli.show.objects import for_each_name


@command(usage="NODE [NODE...]")
@grammar.option("-f", "--force", is_flag=True, help="Remove the node even if it is not down")
@names_argument("NODE")
@grammar.pass_session
def rm(session: CliSession, force: bool, names: tuple[str, ...]) -> None:
    for_each_name(names, lambda n: session.client.delete(object_path("nodes", n), force=force))
