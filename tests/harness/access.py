"""Builds the manager's TLS application with all its routes, and the table in docs/internals/manager-port.md of the callers allowed on each.

Run `python -m tests.harness.access` to regenerate the table after adding or removing a route.
"""

import asyncio
import tempfile
from collections.abc import Iterable
from pathlib import Path
from unittest.mock import AsyncMock

from aiohttp import web

from common.identity.manager_start import ManagerStartParams
from common.settings import DaemonSettings
from manager.api.access.tickets import AuthTicketsApi
from manager.api.server import create_peer_app
from manager.auth.ca.authorizer import NODE_PATHS, PUBLIC_PATHS
from manager.commit_builds import CommitBuilds
from manager.controllers.members import StandaloneConsensusGroup
from manager.controllers.notifications.outage import OutageNotifier
from manager.daemon import tls_port_routes
from manager.dispatcher.remote.managers import NoRemoteManagers
from manager.log_backend import open_store_log
from manager.loops.driver import ControlLoopDriver
from manager.metrics import LatencyHistograms, MetricsEndpoint
from manager.recovery.migration.endpoints import StoreMigrationEndpoints
from tests.harness.daemon import REPO
from tests.harness.manager import CLUSTER, MANAGER_ID, Manager, manager

PORTS_DOC = REPO / "docs" / "internals" / "manager-port.md"
TABLE_HEADER = "| on the managers' port | for |\n|---|---|\n"
Route = tuple[str, str]  # method and path


def stubbed_manager_app(server: Manager, directory: Path) -> web.Application:
    """Build the application as the daemon does, but with stub handlers."""
    settings, context = DaemonSettings(root=directory, state=directory), server.context
    backend = open_store_log(settings, ManagerStartParams(identity=server.identity), server.tls)
    metrics = MetricsEndpoint(
        server.store,
        StandaloneConsensusGroup(MANAGER_ID),
        context.dispatcher,
        ControlLoopDriver(server.store, []),
        LatencyHistograms(),
        backend.raft_stats,
        backend.transport_stats,
    )
    tickets = AuthTicketsApi(NoRemoteManagers(server.store))
    outages = OutageNotifier(context, AsyncMock(), AsyncMock(), settings.root / "outage")
    migration = StoreMigrationEndpoints(server.store, settings, MANAGER_ID)
    builds = CommitBuilds(context, AsyncMock(), AsyncMock())
    routes = tls_port_routes(backend, context, migration, metrics, tickets, outages, builds)
    return stub_handlers(create_peer_app(routes, context, CLUSTER))


def stub_handlers(app: web.Application) -> web.Application:
    """Replace every handler with a stub that responds "reached"."""
    for route in app.router.routes():
        route._handler = _stub_handler
    return app


async def _stub_handler(_: web.Request) -> web.Response:
    return web.Response(text="reached")


def routes_of(app: web.Application) -> list[Route]:
    routes = {(route.method, route.resource.canonical) for route in app.router.routes() if route.resource is not None}
    return sorted((method, path) for method, path in routes if method != "HEAD")


def format_access_table(routes: Iterable[Route]) -> str:
    """Format the routes as a Markdown table with one row per path."""
    methods: dict[str, list[str]] = {}
    for method, path in routes:
        methods.setdefault(path, []).append(method)
    order = ("anybody", "nodes", "managers")
    lines = sorted((order.index(allowed_callers_for_path(path)), path) for path in methods)
    return TABLE_HEADER + "".join(f"| `{', '.join(methods[path])} {path}` | {order[rank]} |\n" for rank, path in lines)


def documented_access_table() -> str:
    return TABLE_HEADER + PORTS_DOC.read_text().partition(TABLE_HEADER)[2].partition("\n\n")[0] + "\n"


async def _update_docs() -> None:
    with tempfile.TemporaryDirectory() as directory:
        async with manager() as server:
            table = format_access_table(routes_of(stubbed_manager_app(server, Path(directory))))
    PORTS_DOC.write_text(PORTS_DOC.read_text().replace(documented_access_table(), table))


def allowed_callers_for_path(path: str) -> str:
    """Return which callers may use the path, in the terms of docs/reference/security.md."""
    if path in PUBLIC_PATHS:
        return "anybody"
    return "nodes" if path in NODE_PATHS else "managers"


if __name__ == "__main__":
    asyncio.run(_update_docs())
