"""Bundles the components of the image store and provides the single code path that adds an image."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from common.model.image_collection import ImageCollectionState
from worker.host.events import EventBus
from worker.images.blobs import BlobStore
from worker.images.catalog import ImageCatalog, ImageCommitSource, ImageRecord, StoredImage
from worker.images.config import CONFIG_TYPE, Descriptor, Manifest, digest_of, parse_image_config, parse_manifest
from worker.images.download_space import DownloadSpace
from worker.images.garbage import ImageGarbageCollector
from worker.images.layers import Layer, LayerStore
from worker.images.layout import ImageStorageLayout
from worker.images.pins import GcPinSet, GcPinTracker
from worker.images.rootfs import RootfsManager


@dataclass(frozen=True)
class ImageStoreComponents:
    layout: ImageStorageLayout
    events: EventBus
    pins: GcPinTracker
    blobs: BlobStore
    layers: LayerStore
    catalog: ImageCatalog
    roots: RootfsManager
    garbage: ImageGarbageCollector
    download_space: DownloadSpace

    async def add_image(
        self,
        pins: GcPinSet,
        config: bytes,
        layers: Sequence[Layer],
        *,
        parent: str = "",
        manifest: bytes = b"",
        commit_source: ImageCommitSource | None = None,
        collectible: bool = False,
        preview_id: str = "",
    ) -> StoredImage:
        """Create an image from a config and its layers, or return the existing image with that config.

        Blobs are written first and the record last. `manifest` is kept only if it lists exactly the stored layer blobs.
        `collectible` means that the image is for a service, and may be deleted once no service needs it.
        """
        image = digest_of(config)
        if image not in self.catalog:
            if not manifest or not _manifest_matches_layers(manifest, layers):
                manifest = _encode_manifest(image, config, layers)
            await self.blobs.put(pins, config)
            digest = await self.blobs.put(pins, manifest)
            if image not in self.catalog:  # a concurrent pull by a user must not become collectible
                state = ImageCollectionState() if collectible else None
                record = ImageRecord(
                    id=image,
                    manifest=digest,
                    parent=parent,
                    commit_source=commit_source,
                    collection=state,
                    preview_id=preview_id,
                )
                self.catalog.add(StoredImage(record, parse_image_config(config), parse_manifest(manifest)))
        self.catalog.record_use(image, collectible=collectible)
        return self.catalog[image]

    def source_blob_bytes(self, images: Iterable[StoredImage]) -> int:
        """Return the total size of the blobs that these images keep only for other nodes."""
        total = 0
        for digest in {digest for stored in images for digest in stored.source_blobs}:
            with suppress(FileNotFoundError):  # an earlier release has collected it
                total += self.blobs.path(digest).stat().st_size
        return total


def _manifest_matches_layers(manifest: bytes, layers: Sequence[Layer]) -> bool:
    listed = parse_manifest(manifest).layers
    return [layer.digest for layer in listed] == [layer.digest for layer in layers]


def _encode_manifest(image: str, config: bytes, layers: Sequence[Layer]) -> bytes:
    blobs = [Descriptor(media_type=layer.media_type, digest=layer.digest, size=layer.blob_size) for layer in layers]
    descriptor = Descriptor(media_type=CONFIG_TYPE, digest=image, size=len(config))
    return msgspec.json.encode(Manifest(config=descriptor, layers=blobs))
