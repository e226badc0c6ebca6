"""Groups the dependencies that the container lifecycle functions share."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from common.settings import DaemonSettings
from worker.engine.container.background import BackgroundTasks
from worker.engine.container.container import Container
from worker.engine.container.index import ContainerIndex
from worker.engine.container.log_archive import TaskLogArchive
from worker.engine.container.store import ContainerStore
from worker.host.events import EventBus
from worker.host.userns import UserNamespace
from worker.images.store import LocalImageStore
from worker.network.assembly.networks import LocalNetworkManager
from worker.runtime.conmon import ConmonRuntime
from worker.volumes.local import LocalVolumeStore


@dataclass(frozen=True)
class ContainerDeps:
    settings: DaemonSettings
    events: EventBus
    runtime: ConmonRuntime
    images: LocalImageStore
    volumes: LocalVolumeStore
    networks: LocalNetworkManager
    index: ContainerIndex
    store: ContainerStore
    background: BackgroundTasks
    user_namespace: UserNamespace
    log_archive: TaskLogArchive
    blocks_outbound: Callable[[], bool]  # in a recovery rehearsal

    def publish_event(self, container: Container, action: str, attributes: Mapping[str, str] | None = None) -> None:
        self.events.publish("container", action, container.id, {**container.event_attributes, **(attributes or {})})
