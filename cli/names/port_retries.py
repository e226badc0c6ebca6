"""Tells the port conflicts that precede a start from those that follow it.

A service's health repeats its last task's error until the next task has run for a while. A start that follows the conflict's end
must wait for that task instead of reporting the old error.
"""

from __future__ import annotations

from cli.api.client import DaemonClient
from cli.names.services import Service
from cli.service.health import ServiceHealth

_PORT_CONFLICT = "port is already allocated"  # Docker's message


class PortRetries:
    def __init__(self, client: DaemonClient) -> None:
        self._client = client
        self._earlier_failures: dict[str, set[str]] = {}  # task IDs by service ID

    def is_pending(self, service: Service, health: ServiceHealth) -> bool:
        """Return whether the service retries after a port conflict, and no task has failed since the first call."""
        if health.state == "failed" or _PORT_CONFLICT not in health.reason:
            return False

        tasks = self._client.get("/tasks", filters={"service": [service["ID"]]})
        failures = {task["ID"] for task in tasks if task["Status"]["State"] in ("failed", "rejected")}
        return failures <= self._earlier_failures.setdefault(service["ID"], failures)
