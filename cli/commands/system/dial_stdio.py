"""Implements `shoal system dial-stdio`, the server side of ssh:// addresses."""

from __future__ import annotations

import os

import click

from cli.api.connect import connect_to_daemon
from cli.contexts import DEFAULT_CONTEXT
from cli.endpoint import resolve_daemon_endpoint
from cli.flags.command import ShoalCommand
from cli.session import CliSession
from cli.terminal.pump import AttachStreamPump


@click.command(cls=ShoalCommand)
@click.pass_obj
def dial_stdio(session: CliSession) -> None:
    """Clients run this command on the server of an ssh:// address. It ignores the current context, which could lead back here."""
    endpoint = resolve_daemon_endpoint(session.connection_options, {**os.environ, "SHOAL_CONTEXT": DEFAULT_CONTEXT})
    AttachStreamPump(connect_to_daemon(endpoint), stdin=0).run()
