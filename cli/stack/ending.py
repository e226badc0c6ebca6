"""Taking a stack down, and waiting until its containers have ended."""

from __future__ import annotations

import time

from cli.api.client import Client
from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.show.lines import StatusLines
from cli.stack.request import stack_path
from cli.stack.watching import STACK_POLL_INTERVAL
from common.compose.names import STACK_LABEL

VOLUME_REMOVAL_TIMEOUT = 10.0  # seconds in which a volume goes that no container uses


def remove_stack(client: Client, name: str, *, volumes: bool = False) -> None:
    """Raises ApiError where there is no such stack."""
    found = client.get("/services", filters={"label": [f"{STACK_LABEL}={name}"]})
    names = {service["ID"]: service["Spec"]["Name"] for service in found}  # others of these names may come meanwhile
    steps = client.delete(stack_path(name), volumes=volumes or None)["Steps"]
    services = [step["Name"] for step in steps if step["Kind"] == "service"]
    lines = StatusLines(f"{step['Kind']} {step['Name']}" for step in steps)
    while services:
        tasks = client.get("/tasks", filters={"label": [f"{STACK_LABEL}={name}"]})
        left = {names[task["ServiceID"]] for task in tasks if task["ServiceID"] in names}
        for service in services:
            stopping = service in left
            lines.set_status(
                f"service {service}", "stopping" if stopping else "removed", "yellow" if stopping else "green"
            )
        services = [service for service in services if service in left]
        time.sleep(STACK_POLL_INTERVAL if services else 0)
    for step in steps:
        if step["Kind"] not in ("service", "volume"):  # which the services used until now
            lines.set_status(f"{step['Kind']} {step['Name']}", "removed", "green")
    for step in steps:
        if step["Kind"] == "volume":
            gone = _wait_for_volume_removal(client, step["Name"])
            told = ("removed", "green") if gone else ("goes when no container uses it any more", "yellow")
            lines.set_status(f"volume {step['Name']}", *told)
    lines.finish()


def _wait_for_volume_removal(client: Client, volume: str) -> bool:
    """Whether this node has no such volume, or soon has none. Others do the same, those that are down once they are back."""
    end = time.monotonic() + VOLUME_REMOVAL_TIMEOUT
    while time.monotonic() < end:
        try:
            client.get(object_path("volumes", volume))
        except ApiError:
            return True
        time.sleep(STACK_POLL_INTERVAL)
    return False
