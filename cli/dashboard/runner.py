"""Starts the dashboard server, opens the browser and waits for Ctrl-C."""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
from collections.abc import Mapping

import structlog

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.browser import open_browser
from cli.dashboard.auth import DashboardBrowserAuth
from cli.dashboard.failover import SelectEndpoint, create_manager_selector
from cli.dashboard.proxy import open_daemon_proxy
from cli.dashboard.server import DashboardServer, Json
from cli.escape import echo
from cli.stack.commit.request import add_user_and_registry_auth
from common.aio import asyncio311
from common.errors import Unavailable
from common.web import dashboard


def run_dashboard(endpoint: Endpoint, client: DaemonClient, name: str, port: int, *, browser: bool) -> None:
    """Serve the dashboard until a signal arrives. `name` is the selected context, or "". Raises CliError."""
    try:
        files = dashboard.load_static_files()
    except Unavailable as error:
        raise CliError(error.message) from None
    session = _fetch_session_info(client)
    session |= {"server": name or session["server"], "login": False}  # hide logout: the user could not log in again
    session["host"] = client.host  # for links to published ports
    # Errors are shown in the page, so they are not logged.
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    asyncio311.patch_asyncio()
    select = create_manager_selector(name, endpoint)
    asyncio.run(_serve(endpoint, select, files, session, port, browser=browser))


def _fetch_session_info(client: DaemonClient) -> Json:
    try:
        info: Json = client.get(f"{dashboard.PREFIX}/session")
    except ApiError as error:
        if error.status != 404:
            raise
        raise CliError(
            "the dashboard is not supported: the daemon is not a Shoal daemon, or it must be upgraded first"
        ) from None
    return info


async def _serve(
    endpoint: Endpoint, select: SelectEndpoint, files: Mapping[str, bytes], session: Json, port: int, *, browser: bool
) -> None:
    loop, stopped = asyncio.get_running_loop(), asyncio.Event()
    if sys.platform != "win32":  # there, Ctrl-C cancels this task
        for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            loop.add_signal_handler(signum, stopped.set)
    async with open_daemon_proxy(endpoint, select) as daemon:
        server = DashboardServer(
            daemon,
            DashboardBrowserAuth(),
            files,
            session,
            add_user_and_registry_auth,
        )
        async with server.listen(port) as url:
            echo(
                f"Dashboard for {session['server']}:\n\n    {url}\n\nThe URL works in one browser only. Press Ctrl-C to stop."
            )
            if browser:
                open_browser(url)
            await stopped.wait()
