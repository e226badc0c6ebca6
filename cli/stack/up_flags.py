"""Implements the flags that `shoal up` shares with `docker compose up` and that change what is deployed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from cli.api.client import DaemonClient
from cli.compose.find import ComposeProject
from cli.names.services import compose_service_name
from cli.service.health import ServiceHealth, fetch_service_health
from common.compose.names import STACK_LABEL
from common.compose.service_names import is_pre_start_job
from common.composefile.normalize import drop_dependencies

PULL_POLICIES = ("always", "missing", "never")


def select_without_dependencies(client: DaemonClient, project: ComposeProject, names: Sequence[str]) -> ComposeProject:
    """Select only `names`. Dependencies that are stopped, failed or not deployed are dropped, because tasks would wait for them forever."""
    jobs = [key for name in names for key in project.compose["services"] if is_pre_start_job(key, name)]
    names = [*names, *jobs]
    deployed = fetch_service_health(client, label=[f"{STACK_LABEL}={project.name}"])
    available = {*names, *(compose_service_name(service) for service, health in deployed if _can_be_awaited(health))}
    services = project.compose["services"]
    absent = [name for name in services if name not in available]
    selected = {name: drop_dependencies(services[name], absent) for name in names}
    return project._replace(compose=project.compose.with_services({**services, **selected}), only=sorted(selected))


def _can_be_awaited(health: ServiceHealth) -> bool:
    return bool(health.desired) and not (health.failure_reason or health.dependency_failed or health.dependency_stopped)


def override_pull_policy(project: ComposeProject, policy: str) -> ComposeProject:
    """Set the `pull_policy` of services that are not built. "always" only replaces an explicit one, because a change restarts tasks."""

    def override(service: dict[str, Any]) -> dict[str, Any]:
        is_default = policy == "always" and "pull_policy" not in service
        return service if is_default or service.get("build") else {**service, "pull_policy": policy}

    services = {name: override(service) for name, service in project.compose["services"].items()}
    return project._replace(compose=project.compose.with_services(services), pulls_always=policy == "always")
