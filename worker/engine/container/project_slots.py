"""Relates the task containers of `shoal up` services to their slots, by their labels."""

from __future__ import annotations

from collections.abc import Iterable

from common.compose.service_names import CONTAINER_NUMBER_LABEL
from common.one_off import ONE_OFF_LABEL
from worker.engine.container.container import SERVICE_LABEL, TASK_LABEL, Container


def identify_project_slot(container: Container) -> tuple[str, str] | None:
    """Return the service ID and the container's number, or None for any other container, such as a one-off command's."""
    labels = container.labels
    if not {TASK_LABEL, SERVICE_LABEL, CONTAINER_NUMBER_LABEL} <= labels.keys() or ONE_OFF_LABEL in labels:
        return None
    return labels[SERVICE_LABEL], labels[CONTAINER_NUMBER_LABEL]


def find_held_container_ids(containers: Iterable[Container]) -> set[str]:
    """Return the containers that a user has stopped and that have no successor yet. `docker start` needs them."""
    oldest_first = sorted(containers, key=lambda container: container.record.created)
    newest = {identify_project_slot(container): container for container in oldest_first}
    return {container.id for slot, container in newest.items() if slot and container.state.is_held}
