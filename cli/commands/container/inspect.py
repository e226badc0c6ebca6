"""Implements `shoal container inspect`."""

from __future__ import annotations

from cli.api.urls import object_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import format_option, names_argument
from cli.session import CliSession
from cli.show.objects import print_objects


@command(usage="CONTAINER [CONTAINER...]", examples=["shoal container inspect -f '{{.State.Status}}' web"])
@format_option
@grammar.option("-s", "--size", "sizes", is_flag=True, help="Show total file sizes")
@names_argument("CONTAINER")
@grammar.pass_session
def inspect(session: CliSession, form: str, sizes: bool, names: tuple[str, ...]) -> None:
    print_objects(names, lambda n: session.client.get(object_path("containers", n, "json"), size=sizes or None), form)
