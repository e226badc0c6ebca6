"""Looks up the containers that mount a volume."""

from __future__ import annotations

from contextlib import suppress

from common.errors import NotFound
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.volumes.local import LocalVolumeStore


class VolumeUsers:
    def __init__(self, volumes: LocalVolumeStore, containers: ContainerManager) -> None:
        self._volumes = volumes
        self._containers = containers

    def list_containers(self, volume: str) -> list[Container]:
        """Return the containers that mount the volume, including stopped ones."""
        containers = []
        for user in self._volumes.containers_using(volume):
            with suppress(NotFound):  # backups and file copies are users too
                containers.append(self._containers.get(user))
        return containers

    def has_standalone_container(self, volume: str) -> bool:
        return any(TASK_LABEL not in container.labels for container in self.list_containers(volume))

    def has_task_container(self, volume: str) -> bool:
        return any(TASK_LABEL in container.labels for container in self.list_containers(volume))
