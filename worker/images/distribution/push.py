"""Implements `docker push`: uploads the blobs that the registry lacks, then the manifest under a tag."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from yarl import URL

from common.errors import NotFound, ShoalError
from common.protocol.registry_api import COLLECTIBLE_HEADER
from common.text.image_reference import ImageReference
from worker.host.registry_errors import RegistryError, translate_registry_error
from worker.images.catalog import StoredImage
from worker.images.config import Descriptor
from worker.images.distribution.confined import is_caller_confined
from worker.images.distribution.credentials import RegistryCredentials
from worker.images.distribution.layerpull import short_digest
from worker.images.distribution.media import OCTET_STREAM
from worker.images.distribution.origin import ClusterRegistry
from worker.images.distribution.progress import TransferProgressReporter
from worker.images.distribution.repository import (
    RegistryRepositoryClient,
    RegistryResponse,
    RegistryRetryState,
    open_registry_repository,
)
from worker.images.distribution.transport import NETWORK_ERRORS, RegistryTransport
from worker.images.store import LocalImageStore

_MAX_CONCURRENT_UPLOADS = 4
_MAX_MANIFEST_ATTEMPTS = 3
_CHUNK_SIZE = 1 << 20


class ImagePusher:
    def __init__(
        self, images: LocalImageStore, transport: RegistryTransport, cluster_registry: ClusterRegistry | None = None
    ) -> None:
        self._images = images
        self._transport = transport
        self._cluster_registry = cluster_registry

    async def push(
        self,
        sources: Mapping[ImageReference, str],
        credentials: RegistryCredentials,
        progress: TransferProgressReporter,
        *,
        collectible: bool = False,
    ) -> None:
        """Push to each tag the local image that it maps to. All tags must be in one repository. Raises ShoalError.

        `collectible` means that the push is part of a deploy, so the cluster registry may delete the image later.
        """
        first = next(iter(sources))
        progress.report_status(f"The push refers to repository [{first.name}]")
        try:
            async with open_registry_repository(self._transport, first, credentials, "pull,push") as repository:
                for reference, source in sources.items():
                    stored = self._images.find(source)
                    self._images.components.catalog.record_use(stored.id, collectible=collectible)
                    registry = (
                        self._cluster_registry
                        if self._cluster_registry is not None and self._cluster_registry.serves_domain(reference.domain)
                        else None
                    )
                    await _ImagePush(self._images, repository, stored, progress, registry, collectible).run(reference)
        except RegistryError as error:
            raise translate_registry_error(error) from None


@dataclass(eq=False)
class _ImagePush:
    images: LocalImageStore
    repository: RegistryRepositoryClient
    stored: StoredImage
    progress: TransferProgressReporter
    cluster_registry: ClusterRegistry | None
    collectible: bool

    def __post_init__(self) -> None:
        self._components = self.images.components
        self._slots = asyncio.Semaphore(_MAX_CONCURRENT_UPLOADS)

    async def run(self, reference: ImageReference) -> None:
        manifest = self.stored.manifest
        pairs = zip(manifest.layers, self.stored.config.rootfs.diff_ids, strict=True)
        blobs = {layer.digest: (layer, short_digest(diff_id)) for layer, diff_id in pairs}
        with self._components.pins.pin_scope() as pins:
            pins.add(self.stored.id, self.stored.record.manifest, *blobs, *self.stored.chains)
            for _, name in blobs.values():
                self.progress.report_layer_status("Preparing", name)
            for attempt in range(_MAX_MANIFEST_ATTEMPTS):
                await self._push_blobs(blobs.values())
                try:
                    await self._push_manifest(reference)
                    break
                except RegistryError as error:  # the registry may have just garbage collected the blobs
                    if error.code != "MANIFEST_BLOB_UNKNOWN" or attempt + 1 == _MAX_MANIFEST_ATTEMPTS:
                        raise

    async def _push_blobs(self, layers: Iterable[tuple[Descriptor, str]]) -> None:
        """Push the layers, given as (descriptor, display name), and then the config."""
        try:
            async with asyncio.TaskGroup() as group:
                for layer, name in layers:
                    group.create_task(self._push_blob(layer, name))
        except BaseExceptionGroup as errors:
            raise errors.exceptions[0] from None
        await self._push_blob(self.stored.manifest.config, "")

    async def _push_manifest(self, reference: ImageReference) -> None:
        data = self._components.blobs.read(self.stored.record.manifest)
        headers = {"Content-Type": self.stored.manifest.media_type}
        if self.collectible and self.cluster_registry is not None:
            headers[COLLECTIBLE_HEADER] = "1"
        url = f"{self.repository.base_url}/manifests/{reference.tag}"
        await self.repository.request_with_retry("PUT", url, data=data, headers=headers)
        digest, size = self.stored.record.manifest, len(data)
        if self.stored.id in self._components.catalog:  # it may have been removed concurrently
            self._components.catalog.tag(
                reference._replace(tag="", digest=digest), self.stored.id, collectible=self.collectible
            )
        self.images.publish_event("push", self.stored.id, reference.familiar_reference)
        self.progress.report_status(f"{reference.tag}: digest: {digest} size: {size}")
        self.progress.report_aux({"Tag": reference.tag, "Digest": digest, "Size": size})

    async def _push_blob(self, blob: Descriptor, name: str) -> None:
        """Push one blob. `name` identifies it in progress messages; an empty name suppresses them."""
        async with self._slots:
            if await self._exists_in_registry(blob.digest):
                self._report_status("Layer already exists", name)
                return
            for source in self._mount_sources(blob.digest):
                if await self._try_mount(blob.digest, source):
                    self._report_status(f"Mounted from {source.path}", name)
                    return
            size = self._blob_size(blob)
            if self.cluster_registry is None or not await self.cluster_registry.add_local_blob(
                self.repository.reference.path, blob.digest, size
            ):
                await self._upload(blob, name)
            self._report_status("Pushed", name)

    def _blob_size(self, blob: Descriptor) -> int:
        try:
            return self._components.blobs.path(blob.digest).stat().st_size
        except FileNotFoundError:
            raise NotFound(f"blob {blob.digest} is missing from the local image store: pull the image again") from None

    def _report_status(self, status: str, name: str) -> None:
        if name:
            self.progress.report_layer_status(status, name)

    async def _exists_in_registry(self, digest: str) -> bool:
        try:
            await self.repository.request_with_retry("HEAD", f"{self.repository.base_url}/blobs/{digest}")
        except RegistryError as error:
            if error.status == 404:
                return False
            raise
        return True

    def _mount_sources(self, digest: str) -> list[ImageReference]:
        """Return up to three other repositories on this registry that had this blob in an earlier pull or push."""
        if is_caller_confined():  # the progress messages would name other stacks' repositories
            return []
        target, sources = self.repository.reference, dict[str, ImageReference]()
        for stored in self._components.catalog:
            if any(layer.digest == digest for layer in stored.manifest.layers):
                for name in self._components.catalog.references(stored.id):
                    if name.digest and name.domain == target.domain and name.path != target.path:
                        sources[name.path] = name
        return list(sources.values())[:3]

    async def _try_mount(self, digest: str, source: ImageReference) -> bool:
        url = str(URL(f"{self.repository.base_url}/blobs/uploads/").with_query({"mount": digest, "from": source.path}))
        scope = f"{self.repository.scope} repository:{source.path}:pull"
        try:
            response = await self.repository.request_with_retry("POST", url, scope=scope)
        except (RegistryError, ShoalError):
            return False  # no access to the source; upload the blob instead
        if response.status == 202:
            await self._cancel_upload(_upload_location(response))
        return response.status == 201

    async def _cancel_upload(self, location: URL) -> None:
        try:
            await self.repository.request_with_retry("DELETE", str(location))
        except (RegistryError, ShoalError):
            return  # the registry will expire the upload

    async def _upload(self, blob: Descriptor, name: str) -> None:
        """Upload the blob in a single request, restarting if the connection fails."""
        file = self._components.blobs.path(blob.digest)
        attempts = RegistryRetryState(self.repository.endpoint.host)
        while True:
            try:
                response = await self.repository.request_with_retry(
                    "POST", f"{self.repository.base_url}/blobs/uploads/"
                )
                target = str(_upload_location(response).update_query({"digest": blob.digest}))
                size = file.stat().st_size
                headers = {"Content-Type": OCTET_STREAM, "Content-Length": str(size)}
                body = partial(self._stream_blob, file, name, size)
                async with await self.repository.send("PUT", target, data=body, headers=headers):
                    return
            except (RegistryError, *NETWORK_ERRORS) as error:
                await attempts.wait_or_raise(error)
                if await self._exists_in_registry(blob.digest):
                    return  # only the response was lost

    async def _stream_blob(self, file: Path, name: str, total: int) -> AsyncIterator[bytes]:
        sent = 0
        with file.open("rb") as source:
            while data := await asyncio.to_thread(source.read, _CHUNK_SIZE):
                yield data
                sent += len(data)
                if name:
                    self.progress.report_bytes("Pushing", name, sent, total)


def _upload_location(response: RegistryResponse) -> URL:
    return response.url.join(URL(response.headers.get("Location", ""), encoded=True))
