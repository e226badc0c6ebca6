"""Implements `shoal stack logs`, and `shoal logs` for services and stacks."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from queue import SimpleQueue
from typing import Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path, stack_api_path
from cli.flags.command import ShoalCommand
from cli.flags.logs import build_log_query, log_options
from cli.names.services import Service, ServiceOrStackMatch, has_tty
from cli.session import CliSession
from cli.show.logs import stream_logs
from cli.stack.arguments import stack_argument
from cli.stack.log_prefixer import ComposeLogPrefixer
from common.compose.labels import STACK_LABEL
from common.compose.service_names import cluster_service_name
from common.reasons import ErrorCode

SEARCH_PATH = "/shoal/v1/cluster/logs"


@click.command(cls=ShoalCommand, usage="[STACK]", examples=["shoal stack logs -f --tail 20 shop"])
@log_options
@stack_argument()
@click.pass_obj
def logs(session: CliSession, /, name: str, **options: Any) -> None:
    """Lines from all services are merged in chronological order."""
    query = build_log_query(options)
    services = session.client.get("/services", filters={"label": [f"{STACK_LABEL}={name}"]})
    if services:
        print_service_logs(session.client, ServiceOrStackMatch(services, name), query)
    else:
        print_removed_logs(session.client, ApiError(404, f"nothing found in stack: {name}"), query, name)


def is_search(query: dict[str, Any]) -> bool:
    """Return whether the query selects lines by time or by content. Only such queries include the logs of removed tasks."""
    return any(query.get(name) for name in ("grep", "since", "until"))


def print_removed_logs(
    client: DaemonClient, not_found: CliError, query: dict[str, Any], stack: str, *, names: Sequence[str] = ()
) -> None:
    """Search the logs of a stack that is not deployed, or of the stacks and services that `names` can mean in it.

    Raises `not_found` if the query is not a search or no line is found.
    """
    if not is_search(query):
        raise not_found
    services = [*names, *(cluster_service_name(stack, name) for name in names if stack)]
    prefixer = ComposeLogPrefixer(client, [], stack)
    search = {**query, "follow": False, "details": True, "stack": [*names] or [stack], "service": services}
    try:
        stream_logs(client, SEARCH_PATH, search, prefixer, details=bool(query.get("details")))
    except ApiError as error:
        if error.code != ErrorCode.UNKNOWN_ENDPOINT and not error.is_not_a_manager:  # Docker Engine has no search
            raise
    if not prefixer.has_prefixed_task_line:
        raise not_found


def print_service_logs(
    client: DaemonClient, match: ServiceOrStackMatch, query: dict[str, Any], *, prefix: bool = True
) -> None:
    """Print the logs of a stack or of some services. `query` takes the same parameters as container logs."""
    details = bool(query.get("details"))
    is_terminal_output = not match.stack and all(map(has_tty, match.services))
    prefixer = ComposeLogPrefixer(client, match.services, match.stack) if prefix and not is_terminal_output else None

    def print_stream(path: str, tty: bool, **scope: list[str]) -> None:
        used = None if tty else prefixer
        parameters = {**query, **scope, "details": details or used is not None}
        stream_logs(client, path, parameters, used, details=details, tty=tty)

    def print_service(service: Service) -> None:
        print_stream(object_path("services", service["ID"], "logs"), has_tty(service))

    if is_search(query):
        names = [service["Spec"]["Name"] for service in match.services]
        try:
            print_stream(SEARCH_PATH, False, **({"stack": [match.stack]} if match.stack else {"service": names}))
            return
        except ApiError as error:
            if error.code != ErrorCode.UNKNOWN_ENDPOINT or query.get("grep"):  # Docker Engine filters only by time
                raise
    if str(query.get("tail")).isdecimal():
        query = {**query, "tail_replicas": True}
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
