"""Fails a command during whose deploy the requests of a route began to fail."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.escape import escape_control_chars
from cli.stack.watch.status import STATUS_PATH

if TYPE_CHECKING:
    from common.responses.status import StatusJson

_COMMIT_TIME = 5.0  # seconds for which a deploy may have been running when the command begins to wait


def require_working_routes(client: DaemonClient, stack: str, waiting_since: float) -> None:
    """Raise CliError for such routes. `waiting_since`, on the client's clock, exempts a command that only finds an earlier deploy."""
    try:
        status: StatusJson = client.get(STATUS_PATH, stack=stack)
    except ApiError:
        return  # the stack may have been removed; the deploy itself has succeeded

    period = client.clock.monotonic() - waiting_since + _COMMIT_TIME
    broken = (route for deploy in status["Deploys"] for route in deploy.get("BrokenRoutes", ()))
    if routes := sorted({route["Route"] for route in broken if route["Seconds"] <= period}):
        raise CliError(
            f"most requests to {escape_control_chars(', '.join(routes))} began to fail during this deploy\n"
            f"Nothing was rolled back, because the cause may be elsewhere. If it is this release, run `shoal rollback {stack}`."
        )
