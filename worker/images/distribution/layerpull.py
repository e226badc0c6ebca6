"""Downloads and extracts a layer concurrently. Pulls that need the same blob share one download."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from dataclasses import dataclass

from common.errors import NoSpace, ShoalError, leaf_exceptions
from worker.host.registry_errors import RegistryError, translate_registry_error
from worker.images.components import ImageStoreComponents
from worker.images.config import Descriptor
from worker.images.distribution.origin import ImagePullSource
from worker.images.distribution.progress import TransferProgressReporter
from worker.images.layers import DigestMismatch, Layer
from worker.images.p2p.partial_blob import PartialBlob
from worker.images.p2p.sharing import PeerBlobSharing
from worker.images.p2p.source import ClusterBlobSource
from worker.images.pins import GcPinSet

MAX_EXTRA_EXTRACTIONS = 2  # layers that may be extracting in addition to those downloading


class LayerPuller:
    """Limits and deduplicates layer downloads across all pulls of a store.

    The next downloads start while earlier layers finish extracting, which keeps the network busy.
    """

    def __init__(self, components: ImageStoreComponents, sharing: PeerBlobSharing) -> None:
        self._components = components
        self._sharing = sharing
        self._active_downloads = sharing.downloads
        count = max(3, (os.cpu_count() or 1) + 1)
        self._download_slots = asyncio.Semaphore(count)
        self._slots = asyncio.Semaphore(count + MAX_EXTRA_EXTRACTIONS)

    async def pull(
        self,
        pins: GcPinSet,
        origin: ImagePullSource,
        descriptor: Descriptor,
        *,
        parent: str,
        chain: str,
        diff_id: str,
        progress: TransferProgressReporter,
    ) -> Layer:
        """Return the layer, pinned with its blob in `pins`. Raises ShoalError."""
        name = short_digest(descriptor.digest)
        pins.add(chain, descriptor.digest)
        job = _LayerJob(
            self._components, pins, origin, descriptor, parent, chain, diff_id, progress, self._download_slots
        )
        if job.can_reuse_layer():
            progress.report_layer_status("Already exists", name)
            return self._components.layers.get(chain)
        progress.report_layer_status("Pulling fs layer", name)
        if self._slots.locked() or self._active_downloads.get(descriptor.digest) is not None:
            progress.report_layer_status("Waiting", name)
        async with self._active_downloads.locks[descriptor.digest], self._slots:
            if not job.can_reuse_layer():
                await self._create_layer(job)
                self._sharing.locator.schedule_report()
            progress.report_layer_status("Pull complete", name)
            return self._components.layers.get(chain)

    async def _create_layer(self, layer: _LayerJob) -> None:
        """Create the layer. Download again from scratch if resumed data or data from other nodes turns out to be corrupt."""
        if layer.digest in self._components.blobs:
            await layer.verify_stored()
            if not layer.can_reuse_layer():
                await layer.extract_stored()
            return

        request = layer.origin.blob_request(layer.digest)
        source = layer.origin.blob_source(layer.digest)
        with self._active_downloads.register(
            layer.digest, layer.descriptor.size, public=request.public, scope=request.scope
        ) as blob:
            try:
                while not await self._attempt_download(layer, blob, source):
                    layer.progress.report_layer_status("Retrying", short_digest(layer.digest))
                    blob.discard_corrupt_data()
            except BaseException:
                self._sharing.locator.report_abandoned_download(request.indexed_digest)
                raise
            if request.scope:
                self._sharing.provenance.record_download(request.scope, layer.digest)
            if layer.origin.is_public:  # peers need it before the other layers are complete
                self._components.blobs.mark_public([layer.digest])

    async def _attempt_download(self, layer: _LayerJob, blob: PartialBlob, source: ClusterBlobSource) -> bool:
        """Download and extract once. Return False if the download must restart from the beginning."""
        try:
            await layer.fetch_and_extract(blob, source)
        except NoSpace:
            raise
        except ShoalError as error:
            if blob.bytes_done < blob.size:
                raise
            corrupt = isinstance(error, DigestMismatch) or not await blob.matches_digest()
            if blob.resumed or (corrupt and source.should_retry_after_mismatch()):
                return False
            if corrupt:
                blob.path.unlink(missing_ok=True)
            raise
        return True


@dataclass(eq=False)
class _LayerJob:
    components: ImageStoreComponents
    pins: GcPinSet
    origin: ImagePullSource
    descriptor: Descriptor
    parent: str
    chain: str
    diff_id: str
    progress: TransferProgressReporter
    download_slots: asyncio.Semaphore

    def __post_init__(self) -> None:
        self.digest = self.descriptor.digest

    def can_reuse_layer(self) -> bool:
        layers = self.components.layers
        return self.chain in layers and self.origin.may_reuse_layer(layers.get(self.chain), self.descriptor)

    async def verify_stored(self) -> None:
        try:
            await self.origin.verify_stored_blob(self.pins, self.descriptor)
        except RegistryError as error:
            raise translate_registry_error(error) from None

    async def extract_stored(self) -> None:
        """Extract a blob that is already stored, which also checks its diff ID."""
        file = self.components.blobs.path(self.digest)
        size = file.stat().st_size

        async def report_size() -> AsyncIterator[bytes]:
            yield b"%d\n" % size

        await self.components.layers.create_from_download(
            self.pins, self.parent, file, report_size(), digest=self.digest, diff_id=self.diff_id
        )

    async def fetch_and_extract(self, blob: PartialBlob, source: ClusterBlobSource) -> None:
        """Download and extract concurrently, raising the first error from either."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._fetch(blob, source))
                sizes = blob.size_updates()
                await self.components.layers.create_from_download(
                    self.pins, self.parent, blob.path, sizes, digest=self.digest, diff_id=self.diff_id
                )
        except BaseExceptionGroup as errors:
            raise _first_error(errors) from None

    async def _fetch(self, blob: PartialBlob, source: ClusterBlobSource) -> None:
        name, total = short_digest(self.digest), blob.size
        try:
            async with self.download_slots:
                await blob.fetch(source, lambda done: self.progress.report_bytes("Downloading", name, done, total))
        except RegistryError as error:
            raise translate_registry_error(error) from None
        self.progress.report_layer_status("Download complete", name)
        self.progress.report_bytes("Extracting", name, total, total)


def _first_error(errors: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first error, so that a failed extraction is reported instead of the resulting download error."""
    return next(leaf_exceptions(errors))


def short_digest(digest: str) -> str:
    return digest.removeprefix("sha256:")[:12]
