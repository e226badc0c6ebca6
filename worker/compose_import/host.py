"""Carries out the steps of an import on Shoal's side of this node: its images, volumes and task containers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from common.aio.shielded_thread import run_in_thread_shielded
from common.compose.service_names import cluster_service_name
from common.errors import Conflict, NoSpace
from common.model.compose_import import ComposeImport, ImportedVolume
from common.net.registry_address import local_registry_domain
from common.net.tcp_sockets import process_net_dir, read_tcp_sockets
from common.project_paths import AUTOMATIC, CONTENT_POLICY_LABEL, DELIVERY_LABELS, FILES_IMAGE_LABEL
from common.projectfiles.listing import Listing
from common.projectfiles.node_files import format_files
from common.settings import DaemonSettings
from common.text.sizes import format_size
from common.volume_retention import is_deleted_with_import
from worker.agent.volumes.anonymous_volumes import SLOT_LABEL, VERSION_LABEL
from worker.compose_import.copying import PathCopy, measure_source
from worker.compose_import.engine import ComposeEngine, connect_engine
from worker.compose_import.images import (
    check_image_name_free,
    find_image_copy,
    prefetch_image,
    push_image_copy,
    take_image,
)
from worker.compose_import.project_files import adopt_files, check_read_only_path, list_tracked_files
from worker.engine.container.container import SERVICE_LABEL, SERVICE_NAME_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.engine.spec.mounts import MOUNT_PATH_LABEL
from worker.images.distribution.distribution import RegistryOperations
from worker.images.layout import remove_tree
from worker.images.store import LocalImageStore
from worker.network.assembly.networks import LocalNetworkManager
from worker.storage.replication.child_client import ReplicationHelperPool
from worker.storage.replication.free_space import available_replica_space
from worker.storage.replication.steps import MAX_PENDING_SEGMENTS, SEGMENT_SIZE
from worker.volumes.base import ANONYMOUS_LABEL
from worker.volumes.local import LocalVolumeStore

IMPORT_ID_LABEL = "shoal.import-id"  # the import that created the volume


@dataclass(eq=False)
class ImportHost:
    """All methods raise ShoalError and OSError."""

    settings: DaemonSettings
    images: LocalImageStore
    distribution: RegistryOperations
    volumes: LocalVolumeStore
    networks: LocalNetworkManager
    containers: ContainerManager
    helpers: ReplicationHelperPool = field(default_factory=ReplicationHelperPool)

    def connect_engine(self, record: ComposeImport) -> ComposeEngine:
        return connect_engine(self.settings, record.engine)

    async def measure_volumes(self, record: ComposeImport) -> dict[str, int]:
        """Return the size of each volume in bytes. Raises NoSpace if they do not fit."""
        sizes = {}
        for volume in record.volumes:
            sizes[volume.name] = await asyncio.to_thread(_measure_volume, volume)
        total = sum(sizes.values())
        needed = total + min(total, MAX_PENDING_SEGMENTS * SEGMENT_SIZE)
        available = await asyncio.to_thread(available_replica_space, self.volumes.replicas_dir.parent)
        if total and needed > available:
            raise NoSpace(
                f"the copy needs {format_size(needed, 3)}, but node {record.node_name} has {format_size(available, 3)} "
                "for volumes: free some space, or use a large project directory in place by mounting its absolute path"
            )
        return sizes

    async def prepare_images(self, record: ComposeImport) -> None:
        for name in record.pulled_images:
            await prefetch_image(self.images, self.distribution, name)
        for source, image in record.read_only_paths.items():
            async with self.images.mount_image(image) as root:
                await run_in_thread_shielded(check_read_only_path, record, source, root)
        for name, id in record.kept_images.items():
            await take_image(self.images, self.distribution, self.connect_engine(record), name, id)
            if prefix := self._registry_prefix(record):
                await push_image_copy(self.images, self.distribution, name, prefix)

    async def check_image_names(self, record: ComposeImport) -> None:
        for name, id in record.kept_images.items():
            await check_image_name_free(self.images, self.connect_engine(record), name, id)

    def find_image_copies(self, record: ComposeImport) -> dict[str, str]:
        prefix = self._registry_prefix(record)
        if not prefix:
            return {}
        return {name: copy for name in record.kept_images if (copy := find_image_copy(self.images, name, prefix))}

    def _registry_prefix(self, record: ComposeImport) -> str:
        """Return the stack's namespace in the built-in registry, or "" if that is off."""
        domain = local_registry_domain(self.settings.registry)
        return f"{domain}/{record.stack.lower()}" if domain else ""

    @asynccontextmanager
    async def stage_volumes(self, record: ComposeImport, notes: list[str]) -> AsyncIterator[list[PathCopy]]:
        """Yield the copies that fill the volumes, which exist only after the block has succeeded. Appends to `notes`."""
        async with AsyncExitStack() as stack:
            copies = []
            for volume in record.volumes:
                copies += await stack.enter_async_context(self._stage_volume(record, volume, notes))
            yield copies

    @asynccontextmanager
    async def _stage_volume(
        self, record: ComposeImport, volume: ImportedVolume, notes: list[str]
    ) -> AsyncIterator[list[PathCopy]]:
        checkout = await self._list_checkout_files(volume)
        async with self.volumes.restore_into(volume.name, labels=_build_labels(record, volume)) as directory:
            work_dir = directory.parent / "import"
            copies = []
            for number, (subpath, source) in enumerate(volume.sources.items()):
                scratch = work_dir / str(number)
                scratch.mkdir(mode=0o700, parents=True)
                copies.append(PathCopy(self.helpers, Path(source), directory / subpath, scratch))
            yield copies

            await remove_tree(work_dir)
            if checkout and (names := await run_in_thread_shielded(adopt_files, directory, checkout)):
                notes.append(f"keeping the node's version, not your checkout's, of {format_files(volume.title, names)}")

    async def _list_checkout_files(self, volume: ImportedVolume) -> Listing:
        if volume.labels.get(CONTENT_POLICY_LABEL) != AUTOMATIC:
            return {}
        async with self.images.mount_image(volume.labels[FILES_IMAGE_LABEL]) as root:
            return await run_in_thread_shielded(list_tracked_files, root)

    def check_volumes_intact(self, record: ComposeImport) -> None:
        """Raise Conflict if a copy was pruned before its task mounted it, which would have left the task an empty volume."""
        copies = {info.name for info in self.volumes.list() if (info.labels or {}).get(IMPORT_ID_LABEL) == record.id}
        for volume in record.volumes:
            if volume.name not in copies:
                raise Conflict(f"the copy of {volume.title} was removed during the import: run it again")

    async def discard_volumes(self, record: ComposeImport) -> None:
        """Delete the import's copies, and the anonymous volumes that its services have created."""
        for info in self.volumes.list():
            labels = info.labels or {}
            service_id = labels.get(SLOT_LABEL, "").partition(".")[0]
            if is_deleted_with_import(labels.get(IMPORT_ID_LABEL, ""), service_id, record):
                await self.volumes.remove(info.name, force=True)

    def has_task_containers(self, record: ComposeImport) -> bool:
        return bool(self._find_task_containers(record.services.values()))

    def list_task_pids(self, service_id: str) -> list[int]:
        return [container.state.pid for container in self._find_task_containers([service_id]) if container.running]

    async def list_open_ports(self, pid: int) -> set[int]:
        """Return the TCP ports on which the process's container accepts connections from outside."""
        sockets = await asyncio.to_thread(read_tcp_sockets, process_net_dir(pid), listening=True)
        return {each.local_port for each in sockets if not each.local_address.is_loopback}

    def leave_ports_free(self, record: ComposeImport) -> AbstractContextManager[None]:
        """Release Compose's ports, which the proxy or the registry may have taken while its containers were stopped."""
        published = (port.partition("/") for container in record.containers for port in container.published_ports)
        return self.networks.leave_ports_free({int(number) for number, _, protocol in published if protocol == "tcp"})

    def _find_task_containers(self, service_ids: Collection[str]) -> list[Container]:
        return [each for each in self.containers.list() if each.labels.get(SERVICE_LABEL) in service_ids]


def _measure_volume(volume: ImportedVolume) -> int:
    return sum(map(measure_source, volume.sources.values()))


def _build_labels(record: ComposeImport, volume: ImportedVolume) -> dict[str, str]:
    """Return the labels that the volume would have if its first task had created it."""
    labels = {name: value for name, value in volume.labels.items() if name not in DELIVERY_LABELS}
    labels[IMPORT_ID_LABEL] = record.id
    if volume.service:
        labels[ANONYMOUS_LABEL] = ""
        labels[SLOT_LABEL] = f"{record.services[volume.service]}.{volume.slot}"
        labels[VERSION_LABEL] = "1"
        labels[SERVICE_NAME_LABEL] = cluster_service_name(record.stack, volume.service)
        labels[MOUNT_PATH_LABEL] = volume.target
    return labels
