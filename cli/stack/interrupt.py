"""Stops a project after Ctrl-C in an attached `shoal up`, if the runtime policy of its services asks for that."""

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


def find_services_to_stop(client: DaemonClient, plan: Plan) -> list[Service]:
    """Return those of the deployed services that Ctrl-C stops. Orphans and one-off commands are not in the plan."""
    names = {step["Name"] for step in plan["Steps"] if step["Kind"] == "service" and step["Action"] != "remove"}
    listed = client.get("/services", filters={"label": [f"{STACK_LABEL}={plan['Name']}"]})
    deployed = (service for service in listed if service["Spec"]["Name"] in names)
    return [service for service in deployed if runtime_policy(service["Spec"]["Labels"]).stops_on_interrupt]


def stop_interrupted_services(client: DaemonClient, stack: str, services: list[Service]) -> None:
    try:
        echo(f"\nStopping stack {stack}. Press Ctrl-C again to kill it.", err=True)
        stop_services_and_wait(client, services, None)
    except KeyboardInterrupt:
        stop_services_and_wait(client, services, 0)
