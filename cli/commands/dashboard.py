"""Implements `shoal dashboard`."""

from __future__ import annotations

from cli.contexts import DEFAULT_CONTEXT
from cli.endpoint import context_name
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.types import UINT
from cli.session import Session


@command(examples=["shoal dashboard", "shoal --context prod dashboard", "shoal dashboard --no-browser --port 8080"])
@grammar.option("--no-browser", is_flag=True, help="Only print the address")
@grammar.option("--port", type=UINT, default=0, help="Port on 127.0.0.1 (default: a free one)")
@grammar.pass_session
def dashboard(session: Session, no_browser: bool, port: int) -> None:
    """Opens the browser on a page that shows the cluster and changes it. This command serves the page, on 127.0.0.1 only, until Ctrl-C.
    Its address is good for one browser, and for 5 minutes."""
    from cli.dashboard.runner import run_dashboard

    name = context_name(session.connection_options.context, session.connection_options.host)
    run_dashboard(
        session.endpoint, session.client, "" if name == DEFAULT_CONTEXT else name, port, browser=not no_browser
    )
