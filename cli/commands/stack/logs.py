"""Implements `shoal stack logs`, and `shoal logs` for services and stacks."""

from __future__ import annotations

from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.flags.types import TIMESTAMP
from cli.names.services import ServiceOrStackMatch
from cli.session import CliSession
from cli.show.logs import stream_logs
from cli.stack.logs import ComposeLogPrefixer
from cli.stack.request import stack_api_path
from common.compose.names import STACK_LABEL


@command(usage="STACK", examples=["shoal stack logs -f --tail 20 shop"])
@grammar.option("-f", "--follow", is_flag=True, help="Follow log output")
@grammar.option(
    "--since",
    type=TIMESTAMP,
    help="Show logs since a timestamp (2026-01-02T15:04:05Z or UNIX time) or a relative time (42m)",
)
@grammar.option("-n", "--tail", default="all", help="Number of lines to show from the end of each task's log")
@grammar.option("-t", "--timestamps", is_flag=True, help="Show timestamps")
@grammar.option("--until", type=TIMESTAMP, help="Show logs before a timestamp or a relative time")
@name_argument("STACK")
@grammar.pass_session
def logs(session: CliSession, /, name: str, **query: Any) -> None:
    """Lines from all services are merged in chronological order."""
    services = session.client.get("/services", filters={"label": [f"{STACK_LABEL}={name}"]})
    if not services:
        raise ApiError(404, f"nothing found in stack: {name}")
    print_service_logs(session.client, ServiceOrStackMatch(services, name), {"stdout": True, "stderr": True, **query})


def print_service_logs(client: DaemonClient, match: ServiceOrStackMatch, query: dict[str, Any]) -> None:
    """Print the logs of a service or stack. `query` takes the same parameters as container logs."""
    path = (
        stack_api_path(match.stack, "logs") if match.stack else object_path("services", match.services[0]["ID"], "logs")
    )
    template = match.services[0]["Spec"]["TaskTemplate"].get("ContainerSpec") or {}
    tty = not match.stack and bool(template.get("TTY"))
    details = bool(query.get("details"))
    prefixer = None if tty else ComposeLogPrefixer(client, match.services)
    stream_logs(client, path, {**query, "details": details or not tty}, prefixer, details=details, tty=tty)
