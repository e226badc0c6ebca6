"""The name that a service chose for its container. The newest task that was started on a node has it; the one before it goes back
to the name that every task has."""

from __future__ import annotations

from contextlib import suppress

import structlog

from common.errors import Conflict, InvalidArgument, NotFound
from common.model import ContainerSpec
from worker.engine.container.container import SERVICE_LABEL, Container
from worker.engine.containers import Containers

CONTAINER_NAME_ANNOTATION = "shoal.container-name"  # the annotation that keeps it, so that a new daemon knows it
log = structlog.get_logger()
TASK_NAME_LABEL = "com.docker.swarm.task.name"


def name_annotation(spec: ContainerSpec) -> dict[str, str]:
    return {CONTAINER_NAME_ANNOTATION: spec.container_name} if spec.container_name else {}


def claim_container_name(containers: Containers, container: Container) -> None:
    """Where a container of somebody else has the name, this one keeps its own: two stacks of one file may share a node."""
    name = container.host.annotations.get(CONTAINER_NAME_ANNOTATION, container.name)
    if name == container.name:
        return
    with suppress(NotFound, InvalidArgument):
        holder = containers.get(name)
        if holder.name == name and holder.labels.get(SERVICE_LABEL) == container.labels[SERVICE_LABEL]:
            containers.rename(holder.id, holder.labels[TASK_NAME_LABEL])
    try:
        containers.rename(container.id, name)
    except Conflict as error:
        log.warning("a container keeps the name of its task", container=container.name, reason=error.message)
