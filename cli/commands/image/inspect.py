"""Implements `shoal image inspect`."""

from __future__ import annotations

from cli.api.urls import image_api_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import format_option, names_argument
from cli.session import CliSession
from cli.show.objects import print_objects


@command(usage="IMAGE [IMAGE...]", examples=["shoal image inspect -f '{{.Config.Cmd}}' web"])
@format_option
@names_argument("IMAGE")
@grammar.pass_session
def inspect(session: CliSession, form: str, names: tuple[str, ...]) -> None:
    print_objects(names, lambda n: session.client.get(image_api_path(n, "json")), form)
