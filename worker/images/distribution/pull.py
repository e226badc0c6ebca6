"""Implements `docker pull`. Every manifest, config and layer is verified before use."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from dataclasses import dataclass

import msgspec
import structlog

from common.errors import InvalidArgument, NoSpace, ShoalError, Unavailable, Unsupported
from common.text.image_reference import ImageReference
from worker.host.registry_errors import RegistryError, pull_error
from worker.images.catalog import StoredImage
from worker.images.config import CONFIG_TYPES, Descriptor, Manifest, parse_image_config, parse_manifest, without_nulls
from worker.images.distribution import platforms
from worker.images.distribution.credentials import RegistryCredentials
from worker.images.distribution.layerpull import LayerPuller
from worker.images.distribution.media import DOCKER_SCHEMA1, INDEX_TYPES, MANIFEST_TYPES
from worker.images.distribution.origin import ClusterRegistry, ImagePullSource
from worker.images.distribution.platforms import Platform
from worker.images.distribution.progress import TransferProgressReporter
from worker.images.distribution.repository import FetchedManifest, ManifestHead, is_sha256_digest
from worker.images.distribution.space_limit import (
    DISK_USAGE_FACTOR,
    claim_pull_space,
    is_pull_for_move,
    measure_unpacked_size,
)
from worker.images.distribution.transport import RegistryTransport
from worker.images.layers import Layer, chain_ids
from worker.images.p2p.sharing import PeerBlobSharing
from worker.images.pins import GcPinSet
from worker.images.store import LocalImageStore

log = structlog.get_logger()


class ImageIndexEntry(Descriptor, frozen=True, kw_only=True):
    platform: Platform = Platform()


class ImageIndex(msgspec.Struct, frozen=True):
    manifests: list[ImageIndexEntry]


@dataclass(frozen=True)
class ResolvedManifest:
    """Holds the `digest` that a reference resolves to (an index or a manifest) and the selected image manifest."""

    digest: str
    manifest: FetchedManifest


@dataclass(eq=False)
class ImagePuller:
    images: LocalImageStore
    transport: RegistryTransport
    sharing: PeerBlobSharing
    cluster_registry: ClusterRegistry | None = None

    def __post_init__(self) -> None:
        self._layer_puller = LayerPuller(self.images.components, self.sharing)

    async def pull(
        self,
        reference: ImageReference,
        credentials: RegistryCredentials,
        progress: TransferProgressReporter,
        *,
        platform: str = "",
        all_tags: bool = False,
        collectible: bool = False,
        accepted_digest: str = "",
    ) -> None:
        """Pull one image, or every tag of a repository. Raises NotFound, Forbidden, Unavailable, InvalidArgument.

        `collectible` means that the pull is for a service, not for a user. For `accepted_digest`, see `ImagePullSource`.
        """
        if reference.digest and not reference.digest.startswith("sha256:"):
            raise Unsupported(f"{reference.familiar_reference}: only sha256 digests are supported")
        target = platforms.parse_platform(platform) if platform else None
        references = [reference.with_default_tag()]
        if all_tags:
            async with self.open_source(reference, credentials) as origin:
                tags = await (await origin.repository()).list_tags()
            references = [reference._replace(tag=tag) for tag in tags]

        for each in references:
            async with self.open_source(each, credentials, accepted_digest=accepted_digest) as origin:
                await _ImagePull(self.images, self._layer_puller, origin, progress, collectible).run(target)
            self.sharing.announce_blobs()

    @asynccontextmanager
    async def open_source(
        self,
        reference: ImageReference,
        credentials: RegistryCredentials,
        *,
        accepted_digest: str = "",
        caches_blobs: bool = False,
    ) -> AsyncIterator[ImagePullSource]:
        """Yield the source of a reference's content, and translate the registry's errors in the block."""
        origin = ImagePullSource(
            self.sharing,
            self.transport,
            reference,
            credentials,
            self.images.components,
            self.cluster_registry,
            accepted_digest=accepted_digest,
            caches_blobs=caches_blobs,
        )
        try:
            async with origin.open():
                yield origin
        except RegistryError as error:
            raise pull_error(error, reference) from None


class _ImagePull:
    def __init__(
        self,
        images: LocalImageStore,
        layers: LayerPuller,
        origin: ImagePullSource,
        progress: TransferProgressReporter,
        collectible: bool,
    ) -> None:
        self._images = images
        self._collectible = collectible
        self._components = images.components
        self._layer_puller = layers
        self._origin = origin
        self._reference = origin.reference
        self._progress = progress

    async def run(self, wanted: Platform | None) -> None:
        reference = self._reference
        if local := self._find_local(str(reference)):
            self._components.catalog.record_use(local.id, collectible=True)  # keeps it during the check
        if digest := await self._digest_if_up_to_date(local, wanted):
            up_to_date = self._images.find(str(_digest_reference(reference, digest)))
            self._components.catalog.record_use(up_to_date.id, collectible=self._collectible)
            if not reference.digest:
                self._add_references(up_to_date, digest)
            self._record_user_pull(up_to_date.id)
            self._progress.report_status(f"Pulling from {reference.path}", reference.tag or reference.digest)
            self._report_result(digest, newer=False)
            return
        with self._components.pins.pin_scope() as pins:
            resolved = await resolve_manifest(self._origin, pins, wanted)
            self._progress.report_status(f"Pulling from {reference.path}", reference.tag or reference.digest)
            stored = await self._fetch_image(pins, resolved.manifest, wanted)
            self._add_references(stored, resolved.digest)
            self._record_user_pull(stored.id)
            if self._origin.is_public:
                layers = (layer.digest for layer in stored.manifest.layers)
                self._components.blobs.mark_public([resolved.digest, resolved.manifest.digest, stored.id, *layers])
        self._images.publish_event("pull", stored.id, reference.familiar_reference)
        self._report_result(resolved.digest, newer=local is None or local.id != stored.id)

    def _find_local(self, text: str) -> StoredImage | None:
        try:
            return self._images.find(text)
        except ShoalError:
            return None

    async def _digest_if_up_to_date(self, local: StoredImage | None, platform: Platform | None) -> str:
        """Return the digest if the local image is up to date, otherwise "". Uses HEAD, which does not count toward pull quotas."""
        if local is None or not matches_platform(local, platform or platforms.host_platform()):
            return ""
        digest = self._reference.digest or (await self._origin.resolve()).digest
        current = self._find_local(str(_digest_reference(self._reference, digest)))
        return digest if current is not None and current.id == local.id else ""

    async def _fetch_image(self, pins: GcPinSet, fetched: FetchedManifest, platform: Platform | None) -> StoredImage:
        manifest = parse_image_manifest(fetched)
        image = manifest.config.digest
        pins.add(image)
        config = await self._origin.fetch_blob(pins, manifest.config)
        parsed = parse_image_config(config)
        diff_ids = parsed.rootfs.diff_ids
        if len(diff_ids) != len(manifest.layers):
            raise InvalidArgument(
                f"invalid image: the config lists {len(diff_ids)} layers, but the manifest lists {len(manifest.layers)}"
            )
        await self._origin.check_layers(manifest.layers)
        chains = chain_ids(diff_ids)
        pairs = zip(manifest.layers, chains, strict=True)
        missing = [layer for layer, chain in pairs if chain not in self._components.layers]
        with claim_pull_space(self._components.download_space, await self._find_needed_space(pins, missing)):
            if image not in self._components.catalog:
                blobs = [layer.digest for layer in manifest.layers]
                self._components.garbage.leases.acquire(image, [*chains, *blobs])
            layers = await self._pull_layers(pins, manifest, diff_ids, chains, image)
        if self._collectible and not self._origin.is_cluster_registry:
            stored = await self._add_image_with_source_blobs(pins, config, layers, fetched)
        else:
            stored = await self._components.add_image(
                pins, config, layers, manifest=fetched.data, collectible=self._collectible
            )
        self._components.garbage.leases.release(image)
        if platform and not matches_platform(stored, platform):
            self._progress.report_status(
                f"image platform ({platforms.platform_of(stored.config)}) does not match the requested platform ({platform})"
            )
        return stored

    async def _find_needed_space(self, pins: GcPinSet, layers: list[Descriptor]) -> int:
        """Return the bytes that pulling these layers will take. If an estimate would block a move, fetch the blobs and measure them."""
        space = self._components.download_space
        absent = [layer for layer in layers if layer.digest not in self._components.blobs]
        download_size = sum(layer.size for layer in absent)
        packed_size = sum(layer.size for layer in layers)
        estimate = download_size + packed_size * (DISK_USAGE_FACTOR - 1)
        if not is_pull_for_move() or space.can_fit(estimate) or not space.can_fit(download_size + packed_size):
            return estimate

        pins.add(*(layer.digest for layer in layers))
        if any(layer.digest not in space.unpacked_sizes for layer in layers):
            with space.claim(download_size):
                for layer in absent:
                    await self._origin.fetch_source_blob(pins, layer)
            download_size = 0
            for layer in layers:
                blob = self._components.blobs.path(layer.digest)
                space.unpacked_sizes[layer.digest] = await asyncio.to_thread(measure_unpacked_size, blob, estimate)
        return download_size + sum(space.unpacked_sizes[layer.digest] for layer in layers)

    async def _add_image_with_source_blobs(
        self, pins: GcPinSet, config: bytes, layers: list[Layer], fetched: FetchedManifest
    ) -> StoredImage:
        """Add a service's image, and keep what other nodes need to pull it during a registry outage.

        A reused layer may have another compression, in which case the image refers to neither the registry's blob nor its manifest.
        The downloads come first, because an interrupted pull is repeated only while the image is missing.
        """
        pairs = zip(parse_manifest(fetched.data).layers, layers, strict=True)
        replaced = [descriptor for descriptor, layer in pairs if descriptor.digest != layer.digest]
        digests = await self._fetch_source_blobs(pins, replaced)

        stored = await self._components.add_image(pins, config, layers, manifest=fetched.data, collectible=True)
        if stored.record.manifest != fetched.digest:
            digests.append(fetched.digest)
        self._components.catalog.add_source_blobs(stored.id, self._reference.name, digests)
        return stored

    async def _fetch_source_blobs(self, pins: GcPinSet, descriptors: list[Descriptor]) -> list[str]:
        """Fetch blobs until one fails, and return the digests of those that were fetched."""
        digests = []
        try:
            with self._claim_source_blob_space(descriptors):
                for descriptor in descriptors:
                    await self._origin.fetch_source_blob(pins, descriptor)
                    digests.append(descriptor.digest)
        except (RegistryError, ShoalError, OSError) as error:
            log.warning("failed to fetch a reused layer for other nodes", image=str(self._reference), error=str(error))
        return digests

    def _claim_source_blob_space(self, descriptors: list[Descriptor]) -> AbstractContextManager[None]:
        """Raise NoSpace unless the disk would also have had space to pull these layers."""
        size = sum(blob.size for blob in descriptors if blob.digest not in self._components.blobs)
        if not size:
            return nullcontext()
        if size * DISK_USAGE_FACTOR > self._components.layout.free_bytes():
            raise NoSpace("the disk is almost full: free some space")
        return claim_pull_space(self._components.download_space, size * DISK_USAGE_FACTOR)

    async def _pull_layers(
        self, pins: GcPinSet, manifest: Manifest, diff_ids: list[str], chains: list[str], image: str
    ) -> list[Layer]:
        """Pull all layers concurrently; one failure cancels the rest. A permanent failure releases the lease on partial data."""
        parents = ["", *chains][:-1]
        try:
            async with asyncio.TaskGroup() as group:
                tasks = [
                    group.create_task(
                        self._layer_puller.pull(
                            pins,
                            self._origin,
                            descriptor,
                            parent=parent,
                            chain=chain,
                            diff_id=diff_id,
                            progress=self._progress,
                        )
                    )
                    for descriptor, parent, chain, diff_id in zip(
                        manifest.layers, parents, chains, diff_ids, strict=True
                    )
                ]
        except BaseExceptionGroup as errors:
            error = errors.exceptions[0]
            if not isinstance(error, Unavailable):
                self._components.garbage.leases.release(image)
            raise error from None
        return [task.result() for task in tasks]

    def _add_references(self, stored: StoredImage, digest: str) -> None:
        if self._reference.tag:
            tag = self._reference._replace(digest="")
            self._components.catalog.tag(tag, stored.id, collectible=self._collectible, is_pulled=True)
        self._components.catalog.tag(
            _digest_reference(self._reference, digest), stored.id, collectible=self._collectible
        )

    def _record_user_pull(self, image_id: str) -> None:
        if self._reference.tag and not self._collectible:
            self._components.catalog.record_pull(image_id)

    def _report_result(self, digest: str, *, newer: bool) -> None:
        self._progress.report_status(f"Digest: {digest}")
        status = "Downloaded newer image for" if newer else "Image is up to date for"
        self._progress.report_status(f"Status: {status} {self._reference.familiar_reference}")


async def resolve_manifest(origin: ImagePullSource, pins: GcPinSet, platform: Platform | None) -> ResolvedManifest:
    """Resolve a tag or digest to an image manifest, following indexes."""
    top = fetched = await origin.fetch_root_manifest(pins)
    for _ in range(4):
        if fetched.media_type not in INDEX_TYPES:
            return ResolvedManifest(top.digest, fetched)
        entries = [
            entry
            for entry in parse_image_index(fetched).manifests
            if entry.media_type in (*MANIFEST_TYPES, *INDEX_TYPES)
        ]
        best = platforms.best_platform_index(
            platform or platforms.host_platform(), [entry.platform for entry in entries]
        )
        fetched = await origin.fetch_manifest(pins, ManifestHead(entries[best].digest, entries[best].size))
    raise InvalidArgument(f"{origin.reference.familiar_reference}: image indexes are nested too deeply")


def parse_image_index(fetched: FetchedManifest) -> ImageIndex:
    try:
        return msgspec.convert(without_nulls(msgspec.json.decode(fetched.data)), ImageIndex)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"the registry sent an invalid index {fetched.digest}: {error}") from None


def parse_image_manifest(fetched: FetchedManifest) -> Manifest:
    """Parse and validate an image manifest. Raises Unsupported for other artifacts and InvalidArgument if it is malformed."""
    if fetched.media_type in DOCKER_SCHEMA1:
        raise Unsupported(
            "the image only has a Docker schema 1 manifest, which is no longer supported: push the image again with a current client"
        )
    if fetched.media_type not in MANIFEST_TYPES:
        raise Unsupported(f"unsupported manifest media type {fetched.media_type or 'unknown'!r}")
    try:
        manifest = parse_manifest(fetched.data)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"the registry sent an invalid manifest {fetched.digest}: {error}") from None
    if manifest.config.media_type not in CONFIG_TYPES:
        raise Unsupported(f"unsupported config media type {manifest.config.media_type!r}: not a container image")
    for blob in (manifest.config, *manifest.layers):
        if not is_sha256_digest(blob.digest) or blob.size < 0:
            raise InvalidArgument(
                f"invalid manifest {fetched.digest}: blob {blob.digest!r} needs a sha256 digest and a non-negative size"
            )
    return manifest


def _digest_reference(reference: ImageReference, digest: str) -> ImageReference:
    return reference._replace(tag="", digest=digest)


def matches_platform(stored: StoredImage, platform: Platform) -> bool:
    return platforms.matches_any_platform(stored.config, [platform])
