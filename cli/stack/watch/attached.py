"""Applies the services' runtime policy to an attached `shoal up`: when it shows logs, and what Ctrl-C stops."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.escape import echo
from cli.names.actions import stop_services_and_wait
from cli.names.services import Service
from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy

if TYPE_CHECKING:
    from common.responses.plans import Plan

EARLY_LOGS_TIMEOUT = 1  # seconds for the services to get their addresses, which are printed above the logs


def _list_deployed_services(client: DaemonClient, plan: Plan) -> list[Service]:
    """Return the plan's services, which include neither orphans nor one-off commands."""
    names = {step["Name"] for step in plan["Steps"] if step["Kind"] == "service" and step["Action"] != "remove"}
    listed = client.get("/services", filters={"label": [f"{STACK_LABEL}={plan['Name']}"]})
    return [service for service in listed if service["Spec"]["Name"] in names]


def shows_logs_early(client: DaemonClient, plan: Plan) -> bool:
    """Return whether the new code stays even if it fails, so that there is no outcome to wait for."""
    if any(step.get("FailureAction", "continue") != "continue" for step in plan["Steps"]):
        return False
    deployed = _list_deployed_services(client, plan)
    return any(runtime_policy(service["Spec"]["Labels"]).replaces_despite_failure for service in deployed)


def find_services_to_stop(client: DaemonClient, plan: Plan) -> list[Service]:
    deployed = _list_deployed_services(client, plan)
    return [service for service in deployed if runtime_policy(service["Spec"]["Labels"]).stops_on_interrupt]


def stop_interrupted_services(client: DaemonClient, stack: str, services: list[Service]) -> None:
    try:
        echo(f"\nStopping stack {stack}. Press Ctrl-C again to kill it.", err=True)
        stop_services_and_wait(client, services, None)
    except KeyboardInterrupt:
        stop_services_and_wait(client, services, 0)
