"""What the modules of a container's life share: the node's other parts and the containers themselves."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from common.settings import Settings
from worker.engine.container.background import BackgroundTasks
from worker.engine.container.container import Container
from worker.engine.container.disk import ContainerStore
from worker.engine.container.index import ContainerIndex
from worker.images.base import ImageStore
from worker.network.base import Networks
from worker.node.events import EventBus
from worker.node.users import UserNamespace
from worker.volumes.base import Volumes

if TYPE_CHECKING:
    from worker.runtime.conmon import ConmonRuntime


@dataclass(frozen=True)
class ContainerDeps:
    settings: Settings
    events: EventBus
    runtime: ConmonRuntime
    images: ImageStore
    volumes: Volumes
    networks: Networks
    index: ContainerIndex
    disk: ContainerStore
    background: BackgroundTasks
    users: UserNamespace

    def publish_event(self, container: Container, action: str, attributes: Mapping[str, str] | None = None) -> None:
        """An event about a container, with the attributes that all of them carry."""
        self.events.publish("container", action, container.id, {**container.event_attributes, **(attributes or {})})
