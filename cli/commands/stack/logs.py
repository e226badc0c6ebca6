"""Implements `shoal stack logs`, and `shoal logs` for services and stacks."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from queue import SimpleQueue
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.flags import grammar
from cli.flags.field import option_group
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.flags.types import TIMESTAMP
from cli.names.services import Service, ServiceOrStackMatch
from cli.session import CliSession
from cli.show.logs import stream_logs
from cli.stack.logs import ComposeLogPrefixer
from cli.stack.request import stack_api_path
from common.compose.names import STACK_LABEL

log_options = option_group(
    grammar.option("-f", "--follow", is_flag=True, help="Follow log output"),
    grammar.option(
        "--since",
        type=TIMESTAMP,
        help="Show logs since a timestamp (2026-01-02T15:04:05Z or UNIX time) or a relative time (42m)",
    ),
    grammar.option("-n", "--tail", default="all", help="Number of lines to show from the end of each task's log"),
    grammar.option("-t", "--timestamps", is_flag=True, help="Show timestamps"),
    grammar.option("--until", type=TIMESTAMP, help="Show logs before a timestamp or a relative time"),
)


@command(usage="STACK", examples=["shoal stack logs -f --tail 20 shop"])
@log_options
@name_argument("STACK")
@grammar.pass_session
def logs(session: CliSession, /, name: str, **query: Any) -> None:
    """Lines from all services are merged in chronological order."""
    services = session.client.get("/services", filters={"label": [f"{STACK_LABEL}={name}"]})
    if not services:
        raise ApiError(404, f"nothing found in stack: {name}")
    print_service_logs(session.client, ServiceOrStackMatch(services, name), {"stdout": True, "stderr": True, **query})


def print_service_logs(
    client: DaemonClient, match: ServiceOrStackMatch, query: dict[str, Any], *, prefix: bool = True
) -> None:
    """Print the logs of a stack or of some services. `query` takes the same parameters as container logs."""
    details, prefixer = bool(query.get("details")), ComposeLogPrefixer(client, match.services) if prefix else None

    def print_stream(path: str, tty: bool) -> None:
        used = None if tty else prefixer
        stream_logs(client, path, {**query, "details": details or used is not None}, used, details=details, tty=tty)

    def print_service(service: Service) -> None:
        template = service["Spec"]["TaskTemplate"].get("ContainerSpec") or {}
        print_stream(object_path("services", service["ID"], "logs"), bool(template.get("TTY")))

    if match.stack:
        print_stream(stack_api_path(match.stack, "logs"), False)
    elif query.get("follow") and len(match.services) > 1:
        _run_concurrently(print_service, match.services)
    else:
        for service in match.services:
            print_service(service)


def _run_concurrently(action: Callable[[Service], None], services: Sequence[Service]) -> None:
    """Call `action` for each service and raise the first error. Daemon threads let Ctrl-C exit immediately."""
    outcomes: SimpleQueue[CliError | OSError | None] = SimpleQueue()

    def run(service: Service) -> None:
        failure = None
        try:
            action(service)
        except (CliError, OSError) as error:
            failure = error
        finally:
            outcomes.put(failure)

    for service in services:
        threading.Thread(target=run, args=(service,), daemon=True).start()
    for _ in services:
        if error := outcomes.get():
            raise error
