"""Decides, for managers and workers alike, whether an unhealthy task keeps running (Docker Compose) or is replaced (Swarm)."""

from __future__ import annotations

from collections.abc import Mapping

from common.compose.runtime_policy import runtime_policy
from common.model.service import CONTINUE, TaskSpec


def keeps_running_unhealthy(labels: Mapping[str, str] | None, template: TaskSpec | None) -> bool:
    """Return whether a task keeps running when its health check fails. `labels` are the service's."""
    action = template.container_spec.on_unhealthy if template and template.container_spec else ""
    return action == CONTINUE or (not action and runtime_policy(labels).keeps_unhealthy_tasks)
