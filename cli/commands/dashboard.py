"""Implements `shoal dashboard`."""

from __future__ import annotations

import click

from cli.contexts import DEFAULT_CONTEXT
from cli.endpoint import selected_context_name
from cli.flags.command import ShoalCommand
from cli.flags.types import UINT
from cli.session import CliSession


@click.command(
    cls=ShoalCommand,
    examples=["shoal dashboard", "shoal --context prod dashboard", "shoal dashboard --no-browser --port 8080"],
)
@click.option("--no-browser", is_flag=True, help="Print the URL without opening a browser")
@click.option("--port", type=UINT, default=0, help="Port to listen on at 127.0.0.1 (default: a free port)")
@click.pass_obj
def dashboard(session: CliSession, no_browser: bool, port: int) -> None:
    """Serves a web interface for viewing and managing the cluster on 127.0.0.1 until you press Ctrl-C. The URL works in one browser
    only and expires after 5 minutes.
    """
    from cli.dashboard.runner import run_dashboard

    name = selected_context_name(session.connection_options)
    run_dashboard(
        session.endpoint, session.client, "" if name == DEFAULT_CONTEXT else name, port, browser=not no_browser
    )
