"""Groups the dependencies that the container lifecycle functions share."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from common.settings import DaemonSettings
from worker.engine.container.background import BackgroundTasks
from worker.engine.container.container import Container
from worker.engine.container.index import ContainerIndex
from worker.engine.container.store import ContainerStore
from worker.host.events import EventBus
from worker.host.userns import UserNamespace
from worker.images.base import ImageStore
from worker.network.base import NodeNetworks
from worker.runtime.conmon import ConmonRuntime
from worker.volumes.base import VolumeStore


@dataclass(frozen=True)
class ContainerDeps:
    settings: DaemonSettings
    events: EventBus
    runtime: ConmonRuntime
    images: ImageStore
    volumes: VolumeStore
    networks: NodeNetworks
    index: ContainerIndex
    store: ContainerStore
    background: BackgroundTasks
    user_namespace: UserNamespace

    def publish_event(self, container: Container, action: str, attributes: Mapping[str, str] | None = None) -> None:
        self.events.publish("container", action, container.id, {**container.event_attributes, **(attributes or {})})
