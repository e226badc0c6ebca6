"""Resolves a task's `volumes_from` to containers, whose mounts the engine copies."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from common.errors import NotFound
from common.specs.single_node import CONTAINER_PREFIX, referenced_service, split_volume_source
from worker.agent.containers.shared_namespaces import select_first_replica
from worker.engine.container.container import Container


def resolve_volumes_from(entries: Iterable[str], containers: Sequence[Container]) -> list[str]:
    """Return the entries in the engine's form, CONTAINER[:MODE]. Raises NotFound."""
    resolved = []
    for entry in entries:
        source, access = split_volume_source(entry)
        service = referenced_service(source)
        name = _find_owner(service, containers).id if service else source.removeprefix(CONTAINER_PREFIX)
        resolved.append(f"{name}:{access}" if access else name)
    return resolved


def _find_owner(service: str, containers: Sequence[Container]) -> Container:
    """A container that has exited counts, but not one that is only prepared: its version may never run."""
    owner = select_first_replica((each for each in containers if each.state.started_at), service)
    if owner is None:
        raise NotFound(f"cannot mount the volumes of service {service}, which has no container: start it first")
    return owner
