"""Fetches the health of services as the managers assess it."""

from __future__ import annotations

import os
from typing import Any, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.service.progress import current_tasks
from common.compose.labels import STACK_LABEL
from common.stored_messages import infer_reason

Service = dict[str, Any]
# in ServiceHealth's field order
_HEALTH_KEYS = (
    "State", "Why", "Wanted", "Ready", "Done", "Running", "Started", "Outdated", "Unapproved", "DependencyFailed",
    "DependencyStopped", "Cause",
)  # fmt: skip
DEFAULT_MONITOR_PERIOD = 5.0  # seconds that all tasks must stay up


class ServiceHealth(NamedTuple):
    """Describes a service's health.

    `state` is "well" (healthy), "changing", "troubled" (degraded), "failing" or "failed". `desired` is the target number of tasks.
    `ready` counts the tasks in their desired state, including the `completed` ones, which have exited successfully.
    `outdated` counts the healthy tasks that an update has yet to replace.

    `running` counts running tasks, healthy or not. `started` is true once all containers have started.

    `awaits_approval` means that the service waits until a user approves the canary of one of its dependencies.
    `dependency_failed` means that it waits for a dependency that has failed, and `dependency_stopped` for one that is stopped.
    """

    state: str
    reason: str
    desired: int
    ready: int
    completed: int
    running: int = 1
    started: bool = True
    outdated: int = 0
    awaits_approval: bool = False
    dependency_failed: bool = False
    dependency_stopped: bool = False
    cause: str = ""  # the code of `reason`

    @property
    def is_healthy(self) -> bool:
        return self.state == "well"

    @property
    def is_complete(self) -> bool:
        return self.is_healthy and self.completed == self.desired

    @property
    def has_ended(self) -> bool:
        """Whether the service has completed or failed, with no task running or due to start automatically."""
        return self.is_complete or (self.state == "failed" and not self.running)

    @property
    def failure_reason(self) -> str:
        """The reason for the failure, or "" while the service may still converge."""
        return self.reason if self.state in ("failing", "failed") else ""

    @property
    def summary(self) -> str:
        word = "complete" if self.completed and self.completed == self.ready else "running"
        counts = f"{self.ready}/{self.desired} {word}"
        if self.outdated:
            counts = f"{min(self.ready + self.outdated, self.desired)}/{self.desired} running, {self.ready} updated"
        return counts + (f": {self.reason}" if self.reason else "")


def fetch_service_health(
    client: DaemonClient, revision: int | None = None, /, **filters: list[str]
) -> list[tuple[Service, ServiceHealth]]:
    """Return the matching services. With `revision`, each includes its `Progress` in that revision of its stack."""
    services = client.get("/services", filters=filters, status=True, revision=revision)
    return [(service, _service_health(client, service)) for service in services]


def _service_health(client: DaemonClient, service: Service) -> ServiceHealth:
    if reported := service.get("Health"):
        fields = zip(ServiceHealth._fields, _HEALTH_KEYS, strict=True)
        return ServiceHealth(**{name: reported[key] for name, key in fields if key in reported})
    # Docker's managers do not report health, so derive it from the tasks.
    mode, status, update = service["Spec"]["Mode"], service["ServiceStatus"], service.get("UpdateStatus") or {}
    tasks = current_tasks(client, service["ID"])
    done = sum(task["Status"]["State"] == "complete" for task in tasks)
    ready = done + sum(task["Status"]["State"] == task["DesiredState"] == "running" for task in tasks)
    desired = (mode.get("ReplicatedJob") or {}).get("TotalCompletions")
    desired = desired or status["DesiredTasks"] + status["CompletedTasks"]
    if update.get("State", "").endswith("paused"):
        return ServiceHealth("failed", update["Message"], desired, ready, done)
    changing = ready != desired or update.get("State") in ("updating", "rollback_started")
    return ServiceHealth("changing" if changing else "well", "", desired, ready, done)


def read_health_cause(service: Service) -> str:
    health = service.get("Health") or {}
    return str(health.get("Cause", ""))


def read_task_reason(status: dict[str, Any]) -> str:
    return str(status.get("Reason", ""))


def read_failed_task(service: Service) -> str:
    """Return the ID of the task that failed the service's last update, or ""."""
    update = service.get("UpdateStatus") or {}
    return str(update.get("FailedTask", ""))


def read_update_reason(service: Service) -> str:
    """Managers report the code only together with a failed task, so the message decides otherwise."""
    update = service.get("UpdateStatus") or {}
    return update.get("Reason") or infer_reason(update.get("Message", ""))


def update_monitor_period(service: Service, health: ServiceHealth) -> float:
    """Return the seconds that all tasks must stay up: SHOAL_SERVICE_MONITOR, or else the service's monitor period.

    Return 0 if all tasks have completed, or if an update has already monitored them. An update that awaits approval has done so.
    """
    update = (service.get("UpdateStatus") or {}).get("State")
    if (
        health.is_complete
        or update in ("completed", "rollback_completed")
        or (health.is_healthy and update == "paused")
    ):
        return 0
    configured = (service["Spec"].get("UpdateConfig") or {}).get("Monitor")
    return monitor_period_override(default=configured / 1e9 if configured else DEFAULT_MONITOR_PERIOD)


def monitor_period_override(*, default: float) -> float:
    text = os.environ.get("SHOAL_SERVICE_MONITOR", "")
    if not text:
        return default
    try:
        return float(text)
    except ValueError:
        raise CliError(f"invalid SHOAL_SERVICE_MONITOR {text!r}: expected a number of seconds") from None


def fetch_stopped_service_ids(client: DaemonClient, stack: str) -> set[str]:
    """Return the services that were stopped or have exited. A scheduled job or an idle autoscaled service is neither."""
    stopped = set()
    for service, health in fetch_service_health(client, label=[f"{STACK_LABEL}={stack}"]):
        has_exited = health.has_ended and health.desired > 0 and not service["Spec"].get("Schedule")
        if service.get("Stopped") or has_exited:
            stopped.add(service["ID"])
    return stopped
