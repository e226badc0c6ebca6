"""Implements `docker save`. The output is both a Docker archive (manifest.json) and an OCI layout (index.json)."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from common.text.image_reference import ImageReference
from worker.images.catalog import StoredImage
from worker.images.components import ImageStoreComponents
from worker.images.config import INDEX_TYPE, MANIFEST_TYPE
from worker.images.tar.tarformat import DIRECTORY, TarEntry, encode_tar_header, end_of_archive, tar_block_padding

_CHUNK_SIZE = 1 << 20


@dataclass
class ImageSaveSelection:
    """Lists the images to save and the references to record for each."""

    images: dict[str, StoredImage] = field(default_factory=dict)
    names: dict[str, list[ImageReference]] = field(default_factory=dict)

    def add(self, stored: StoredImage, references: Sequence[ImageReference]) -> None:
        self.images[stored.id] = stored
        names = self.names.setdefault(stored.id, [])
        names.extend(reference for reference in references if reference not in names)


async def save_images(components: ImageStoreComponents, selection: ImageSaveSelection) -> AsyncGenerator[bytes, None]:
    """Stream the archive. All blobs stay pinned until it is complete, so a concurrent removal cannot corrupt it."""
    with components.pins.pin_scope() as pins:
        times: dict[str, float] = {}  # blob mtime: creation time of the first image that uses it
        for stored in selection.images.values():
            created = stored.config.created
            for digest in _blob_digests(stored):
                times.setdefault(digest, created.timestamp() if created else 0)
        pins.add(*times)
        for directory in ("blobs/", "blobs/sha256/"):
            yield encode_tar_header(TarEntry(directory, DIRECTORY, 0o755))
        for digest, time in times.items():
            async for chunk in _stream_blob(components, digest, time):
                yield chunk
        for name, content in _index_files(components, selection).items():
            data = msgspec.json.encode(content)
            yield encode_tar_header(TarEntry(name, size=len(data))) + data + tar_block_padding(len(data))
        yield end_of_archive()


def _blob_digests(stored: StoredImage) -> list[str]:
    return [stored.id, *(layer.digest for layer in stored.manifest.layers), stored.record.manifest]


async def _stream_blob(components: ImageStoreComponents, digest: str, time: float) -> AsyncIterator[bytes]:
    with components.blobs.path(digest).open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        yield encode_tar_header(TarEntry(_blob_name(digest), size=size, mtime=time))
        while data := await asyncio.to_thread(file.read, _CHUNK_SIZE):
            yield data
        yield tar_block_padding(size)


def _index_files(components: ImageStoreComponents, selection: ImageSaveSelection) -> dict[str, Any]:
    manifest = [
        {
            "Config": _blob_name(stored.id),
            "RepoTags": [reference.familiar_reference for reference in selection.names[stored.id]] or None,
            "Layers": [_blob_name(layer.digest) for layer in stored.manifest.layers],
        }
        for stored in selection.images.values()
    ]
    index = {
        "schemaVersion": 2,
        "mediaType": INDEX_TYPE,
        "manifests": [
            entry for stored in selection.images.values() for entry in _index_entries(components, stored, selection)
        ],
    }
    return {"oci-layout": {"imageLayoutVersion": "1.0.0"}, "index.json": index, "manifest.json": manifest}


def _index_entries(
    components: ImageStoreComponents, stored: StoredImage, selection: ImageSaveSelection
) -> list[dict[str, Any]]:
    """Return one index entry per reference, as the OCI layout requires."""
    size = components.blobs.path(stored.record.manifest).stat().st_size
    entry = {"mediaType": stored.manifest.media_type or MANIFEST_TYPE, "digest": stored.record.manifest, "size": size}
    names = selection.names[stored.id]
    return [{**entry, "annotations": _annotations(name)} for name in names] or [entry]


def _annotations(name: ImageReference) -> dict[str, str]:
    return {"io.containerd.image.name": str(name), "org.opencontainers.image.ref.name": name.tag}


def _blob_name(digest: str) -> str:
    return "blobs/" + digest.replace(":", "/", 1)
