"""Provides the image store's operations to the rest of the worker.

This module only wires the components together and publishes events. Pulling and pushing are in worker/images/distribution.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from common.errors import NotFound
from common.ids import random_hex_id
from common.model.container import ContainerConfig
from common.settings import DaemonSettings
from common.text.image_reference import ImageReference, parse_reference
from worker.host.events import EventBus
from worker.host.userns import UserNamespace, user_namespace_path
from worker.images import creation, diff
from worker.images.base import FileChange, Image
from worker.images.blobs import BlobStore
from worker.images.catalog import ImageCatalog, StoredImage
from worker.images.components import ImageStoreComponents
from worker.images.config import ImageConfig
from worker.images.download_space import DownloadSpace
from worker.images.garbage import ImageGarbageCollector
from worker.images.initlayer import check_overlay_support, make_init_layer
from worker.images.job_types import ExportRootJob
from worker.images.jobs import stream_subprocess_job
from worker.images.layer_format import choose_layer_format
from worker.images.layers import LayerStore
from worker.images.layout import ImageStorageLayout
from worker.images.load_archive import ImageLoader, ImageLoadProgress, LoadedImage
from worker.images.pins import GcPinTracker
from worker.images.removal import ImageRemover
from worker.images.retention import RetainedBlobs
from worker.images.rootfs import RootfsManager
from worker.images.views import ImageApiViews


class LocalImageStore:
    """Manages this node's images. `get_userns` is passed to `RootfsManager`, and `measure_download_space` to `DownloadSpace`."""

    def __init__(
        self,
        settings: DaemonSettings,
        events: EventBus,
        get_userns: Callable[[str], UserNamespace | None] = lambda container: None,
        layers: LayerStore | None = None,
        build_cache_chains: Callable[[], Iterable[str]] = tuple,
        measure_download_space: Callable[[], int] | None = None,
    ) -> None:
        self._format = settings.layer_format
        layout, pins = ImageStorageLayout(settings.root), GcPinTracker()
        layers = LayerStore(layout) if layers is None else layers
        catalog, roots = ImageCatalog(layout, layers), RootfsManager(layout, layers, get_userns)
        retained, cache_limit = RetainedBlobs(settings.root), settings.cache_size << 20
        garbage = ImageGarbageCollector(layout, catalog, layers, roots, pins, retained, build_cache_chains, cache_limit)
        space = DownloadSpace(measure_download_space or layout.free_bytes)
        self.components = ImageStoreComponents(
            layout, events, pins, BlobStore(layout), layers, catalog, roots, garbage, space
        )
        self.views = ImageApiViews(self.components)
        self.removal = ImageRemover(self.components, self.publish_event)

    async def load_and_recover(self) -> None:
        """Load the store and clean up after a crash. Raises ShoalError if the storage directory is unsuitable."""
        components = self.components
        components.layout.create_directories()
        make_init_layer(components.layout)
        await check_overlay_support(components.layout)
        components.layers.load_layers(await choose_layer_format(components.layout, self._format))
        components.catalog.load_records()
        await components.roots.recover_mounts()
        await components.garbage.clean_up_on_start()

    async def close(self) -> None:
        """Stop the mount thread. Containers keep their mounts."""
        self.components.roots.close()

    def count(self) -> int:
        return sum(1 for _ in self.components.catalog)

    def find(self, reference: str) -> StoredImage:
        """Look up an image like resolve(), but return the full stored form."""
        return self.components.catalog.find(reference)

    def resolve(self, reference: str) -> Image:
        """Return the image with this tag, digest, id or unique id prefix. Raises NotFound."""
        return self.components.catalog.to_image(self.find(reference))

    async def create_writable_layer(
        self, container_id: str, image: Image | None, *, bare: bool = False, label: str = ""
    ) -> Path:
        """Create the container's writable layer on top of `image` (None for no image) and return its future mount point.

        `bare` omits the mount points for /dev, /proc and so on, leaving only the image's files. `label` is the SELinux label for
        all files.
        """
        stored = self.find(image.id) if image else None
        return await self.components.roots.create_writable_layer(container_id, stored, bare=bare, label=label)

    async def inherit_writable_layer(self, container_id: str, other: str) -> None:
        """Take over the writable layer of the stopped container `other` if the images match. Both must be unmounted."""
        await self.components.roots.inherit_writable_layer(container_id, other)

    async def mount_rootfs(self, container_id: str) -> Path:
        """Mount the container's root file system; idempotent. Returns the mount point."""
        return await self.components.roots.mount(container_id)

    async def unmount_rootfs(self, container_id: str) -> None:
        """Unmount the container's root file system. Idempotent."""
        await self.components.roots.unmount(container_id)

    async def remove_writable_layer(self, container_id: str) -> None:
        """Remove the writable layer with its mount, and any layers that only this container still needed. Idempotent."""
        images = {record.image for record in self.components.roots.records() if record.container == container_id}
        await self.components.roots.remove_writable_layer(container_id)
        if not all(image in self.components.catalog for image in images):
            await self.components.garbage.collect()

    @asynccontextmanager
    async def mount_image(self, reference: str) -> AsyncIterator[Path]:
        """Yield a directory with the image's files. Raises NotFound."""
        root = f"tmp-{random_hex_id()}"  # after a crash, the image store removes layers with this prefix
        await self.create_writable_layer(root, self.resolve(reference), bare=True)
        try:
            yield await self.mount_rootfs(root)
        finally:
            await asyncio.shield(self.remove_writable_layer(root))

    async def container_changes(self, container_id: str) -> Sequence[FileChange]:
        async with self.components.roots.lower_dirs(container_id) as lowers:
            return await asyncio.to_thread(
                diff.list_overlay_changes, self.components.roots.upper_dir(container_id), lowers
            )

    def overlay_dirs(self, container_id: str) -> dict[str, str]:
        """Return the container's host directories under the keys that Docker's overlay2 driver uses."""
        return self.components.roots.overlay_dirs(container_id)

    async def container_sizes(self, container_id: str) -> tuple[int, int]:
        """Return the sizes in bytes of the writable layer and of the whole root file system. Raises NotFound."""
        self.components.roots.get_record(container_id)
        return (await self.measure_containers([container_id]))[container_id]

    async def measure_containers(self, container_ids: Collection[str]) -> dict[str, tuple[int, int]]:
        """Return the `container_sizes` of those containers that have a root file system."""
        roots = self.components.roots
        image_sizes = {}
        for container_id in container_ids:
            with suppress(NotFound):
                chains = roots.get_record(container_id).chains
                image_sizes[container_id] = sum(self.components.layers.get(chain).size for chain in chains)

        sizes = await asyncio.to_thread(diff.measure_directories, {key: roots.upper_link(key) for key in image_sizes})
        return {key: (size, size + image_sizes[key]) for key, size in sizes.items()}

    async def commit(
        self, container_id: str, config: ContainerConfig, *, tag: str = "", comment: str = "", author: str = ""
    ) -> Image:
        """Create an image by adding the container's writable layer on top of its image."""
        reference = parse_reference(tag).with_default_tag() if tag else None
        with self.components.pins.pin_scope() as pins:
            stored = await creation.commit_container(
                self.components, pins, container_id, config, comment=comment, author=author
            )
            if reference:
                self.tag(stored, reference)
        return self.components.catalog.to_image(stored)

    async def export_rootfs(self, container_id: str) -> AsyncGenerator[bytes, None]:
        """Stream the whole root file system as a tar archive."""
        async with (
            self.components.roots.temporary_mount(container_id) as root,
            stream_subprocess_job(
                ExportRootJob(
                    do="export",
                    root=str(root),
                    users=user_namespace_path(self.components.roots.mounted_user_namespace(container_id)),
                )
            ) as (
                _,
                chunks,
            ),
        ):
            async for chunk in chunks:
                yield chunk

    def containers_by_image(self) -> dict[str, Any]:
        users: dict[str, Any] = {}
        for record in self.components.roots.records():
            users.setdefault(record.image, []).append(record.container)
        return users

    async def load_archive(
        self, body: AsyncIterator[bytes], accept: Callable[[ImageConfig], bool] = lambda _: True
    ) -> AsyncGenerator[ImageLoadProgress | LoadedImage, None]:
        """Load the accepted images from an archive, yielding progress. Existing tags move to the loaded images."""
        with self.components.pins.pin_scope() as pins:
            async with aclosing(ImageLoader(self.components).load(pins, body, accept)) as steps:
                async for step in steps:
                    if isinstance(step, LoadedImage):
                        self._tag_loaded_image(step)
                    yield step

    def _tag_loaded_image(self, loaded: LoadedImage) -> None:
        for reference in loaded.names:
            self.tag(self.components.catalog[loaded.id], reference)
        self.publish_event("load", loaded.id, loaded.names[0].familiar_reference if loaded.names else loaded.id)

    async def import_tar(
        self,
        body: AsyncIterator[bytes],
        *,
        reference: ImageReference | None,
        config: ContainerConfig | None = None,
        message: str = "",
        platform: tuple[str, str, str] | None = None,
        collectible: bool = False,
        base: Sequence[str] = (),
    ) -> Image:
        with self.components.pins.pin_scope() as pins:
            stored = await creation.import_tar(
                self.components,
                pins,
                body,
                config=config or ContainerConfig(),
                message=message,
                platform=platform,
                base=base,
            )
            if reference:
                self.tag(stored, reference, collectible=collectible)
        self.publish_event("import", stored.id, reference.familiar_reference if reference else stored.id)
        return self.components.catalog.to_image(stored)

    def tag(self, stored: StoredImage, reference: ImageReference, *, collectible: bool = False) -> None:
        self.components.catalog.tag(reference, stored.id, collectible=collectible)
        self.publish_event("tag", stored.id, reference.familiar_reference)

    def publish_event(self, action: str, image: str, name: str) -> None:
        labels = self.components.catalog[image].config.config.labels if image in self.components.catalog else {}
        self.components.events.publish("image", action, image, {"name": name, **labels})
