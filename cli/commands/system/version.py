"""Implements `shoal version`."""

from __future__ import annotations

import sys
from typing import Any

import click

from cli.api.errors import CliError
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import format_option
from cli.session import CliSession
from cli.show.objects import print_object
from common.version import ENGINE_VERSION, VERSION

CLIENT_API_VERSION = "1.51"


@click.command(cls=ShoalCommand, examples=["shoal version", "shoal version --format '{{.Server.Version}}'"])
@format_option
@click.pass_obj
def version(session: CliSession, form: str) -> None:
    number = ENGINE_VERSION if session.connection_options.is_docker_command else VERSION
    client = {"Version": number, "ApiVersion": CLIENT_API_VERSION, "Os": sys.platform, "Host": session.endpoint.url}
    try:
        server, failure = session.client.get("/version"), None
    except CliError as error:
        server, failure = None, error
    if form:
        print_object({"Client": client, "Server": server}, form)
    else:
        _print_plain(client, server)
    if failure is not None:
        raise failure


def _print_plain(client: dict[str, str], server: dict[str, Any] | None) -> None:
    print("Client:")
    _print_fields([("Version", client["Version"]), ("API version", CLIENT_API_VERSION), ("Host", client["Host"])])
    if server is not None:
        api = f"{server.get('ApiVersion', '')} (minimum version {server.get('MinAPIVersion', '')})"
        print("\nServer:")
        _print_fields(
            [
                ("Version", server.get("Version", "")),
                ("API version", api),
                ("OS/Arch", f"{server.get('Os', '')}/{server.get('Arch', '')}"),
                ("Kernel", server.get("KernelVersion", "")),
            ]
        )
        # `Version` is the Docker Engine version that Shoal emulates. The platform's name has Shoal's own.
        if platform := server.get("Platform", {}).get("Name"):
            _print_fields([("Platform", platform)])


def _print_fields(fields: list[tuple[str, str]]) -> None:
    for name, value in fields:
        print(escape_control_chars(f" {name + ':':<14}{value}"))
