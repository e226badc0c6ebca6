"""Gives the containers of a compose project the labels that Docker Compose would.

The node adds them when it creates a container. They are not part of the service's spec, so an upgrade replaces no task.
"""

from __future__ import annotations

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import CONTAINER_NUMBER_LABEL, SERVICE_KEY_LABEL, compose_service_key
from common.model import Task
from common.one_off import ONE_OFF_LABEL
from worker.agent.containers.templates import service_name


def compose_labels(task: Task) -> dict[str, str]:
    """Return the labels by which scripts find a project's containers, or {} for a task of another kind of service.

    `com.docker.compose.config-hash` must stay absent: `docker compose` treats containers with that label as its own, and would
    replace or remove them.
    """
    labels = task.service_annotations or {}
    if not runtime_policy(labels).has_project_names:
        return {}

    key = compose_service_key(service_name(task), labels)
    is_one_off = ONE_OFF_LABEL in labels
    if is_one_off:
        key = labels.get(SERVICE_KEY_LABEL, key)
    return {
        "com.docker.compose.project": labels.get(STACK_LABEL, ""),
        SERVICE_KEY_LABEL: key,
        CONTAINER_NUMBER_LABEL: str(task.slot or 1),
        "com.docker.compose.oneoff": str(is_one_off),
    }
