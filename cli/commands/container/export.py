"""Implements `shoal export`."""

from __future__ import annotations

from cli.api.urls import object_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.session import CliSession
from cli.show.files import save_stream


@command(usage="CONTAINER", examples=["shoal export -o web.tar web", "shoal export web | tar t"])
@grammar.option("-o", "--output", default="", metavar="FILE", help="Write to a file instead of standard output")
@name_argument("CONTAINER")
@grammar.pass_session
def export(session: CliSession, output: str, name: str) -> None:
    save_stream(lambda: session.client.stream("GET", object_path("containers", name, "export")), output)
