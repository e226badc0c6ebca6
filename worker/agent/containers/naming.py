"""Gives a service's custom container name to its latest task on the node. The predecessor reverts to its task name."""

from __future__ import annotations

from contextlib import suppress

import structlog

from common.errors import Conflict, InvalidArgument, NotFound
from common.model import ContainerSpec
from worker.engine.container.container import SERVICE_LABEL, Container
from worker.engine.containers import ContainerManager

CONTAINER_NAME_ANNOTATION = "shoal.container-name"  # persists the name across daemon restarts
log = structlog.get_logger()
TASK_NAME_LABEL = "com.docker.swarm.task.name"


def container_name_annotation(spec: ContainerSpec) -> dict[str, str]:
    return {CONTAINER_NAME_ANNOTATION: spec.container_name} if spec.container_name else {}


def find_stopped_name_holder(containers: ContainerManager, name: str) -> str:
    """Return the ID of the stopped task container that has the custom name `name`, or "". Its successor may run on another node."""
    try:
        container = containers.get(name)
    except (NotFound, InvalidArgument):
        return ""
    has_name = container.host_config.annotations.get(CONTAINER_NAME_ANNOTATION) == name
    return container.id if has_name and not container.is_alive else ""


def claim_container_name(containers: ContainerManager, container: Container) -> None:
    """Give the container its custom name, unless the name is taken by an unrelated container, such as another stack's."""
    name = container.host_config.annotations.get(CONTAINER_NAME_ANNOTATION, container.name)
    if name == container.name:
        return
    with suppress(NotFound, InvalidArgument):
        holder = containers.get(name)
        if holder.name == name and holder.labels.get(SERVICE_LABEL) == container.labels[SERVICE_LABEL]:
            containers.rename(holder.id, holder.labels[TASK_NAME_LABEL])
    try:
        containers.rename(container.id, name)
    except Conflict as error:
        log.warning("container name is in use, keeping the task name", container=container.name, reason=error.message)
