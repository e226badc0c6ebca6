"""Implements `docker pull`. Every manifest, config and layer is verified before use."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import msgspec

from common.errors import InvalidArgument, ShoalError, Unavailable, Unsupported
from common.text.image_reference import Reference
from worker.host.registry_errors import RegistryError, pull_error
from worker.images.catalog import StoredImage
from worker.images.config import CONFIG_TYPES, Descriptor, Manifest, parse_config, parse_manifest, without_nulls
from worker.images.distribution import platforms, retry
from worker.images.distribution.confined import is_confined
from worker.images.distribution.credentials import Credentials
from worker.images.distribution.layerpull import LayerPuller
from worker.images.distribution.media import DOCKER_SCHEMA1, INDEX_TYPES, MANIFEST_TYPES
from worker.images.distribution.origin import ClusterRegistry, PullSource
from worker.images.distribution.platforms import Platform
from worker.images.distribution.progress import ProgressReporter
from worker.images.distribution.repository import FetchedManifest
from worker.images.distribution.transport import RegistryTransport
from worker.images.layers import Layer, chain_ids
from worker.images.p2p.sharing import BlobSharing
from worker.images.pins import PinSet
from worker.images.store import LocalImages


class IndexEntry(Descriptor, frozen=True, kw_only=True):
    platform: Platform = Platform()


class ImageIndex(msgspec.Struct, frozen=True):
    manifests: list[IndexEntry]


@dataclass(frozen=True)
class ResolvedManifest:
    """Holds a resolved reference: the `digest` it points to (an index or a manifest) and the selected image manifest."""

    digest: str
    manifest: FetchedManifest


class Puller:
    def __init__(
        self,
        images: LocalImages,
        transport: RegistryTransport,
        sharing: BlobSharing,
        own: ClusterRegistry | None = None,
    ) -> None:
        self._images = images
        self._transport = transport
        self._sharing = sharing
        self._cluster_registry = own
        self._layer_puller = LayerPuller(images.components, sharing)

    async def pull(
        self,
        reference: Reference,
        credentials: Credentials,
        progress: ProgressReporter,
        *,
        platform: str = "",
        every_tag: bool = False,
    ) -> None:
        """Pull one image, or every tag of a repository. Raises NotFound, Forbidden, Unavailable, InvalidArgument."""
        if reference.digest and not reference.digest.startswith("sha256:"):
            raise Unsupported(f"{reference.familiar}: only sha256 digests are supported")
        wanted = platforms.parse_platform(platform) if platform else None
        if not every_tag:
            await self._pull_one(reference.with_default_tag(), credentials, progress, wanted)
            return
        origin = PullSource(
            self._sharing, self._transport, reference, credentials, self._images.components, self._cluster_registry
        )
        try:
            async with origin.open():
                tags = await (await origin.repository()).list_tags()
        except RegistryError as refusal:
            raise pull_error(refusal, reference) from None
        for tag in tags:
            await self._pull_one(reference._replace(tag=tag), credentials, progress, wanted)

    async def _pull_one(
        self, reference: Reference, credentials: Credentials, progress: ProgressReporter, wanted: Platform | None
    ) -> None:
        origin = PullSource(
            self._sharing, self._transport, reference, credentials, self._images.components, self._cluster_registry
        )
        try:
            async with origin.open():
                await _ImagePull(self._images, self._layer_puller, origin, progress).run(wanted)
        except RegistryError as refusal:
            raise pull_error(refusal, reference) from None


class _ImagePull:
    """Pulls one image."""

    def __init__(
        self, images: LocalImages, layers: LayerPuller, origin: PullSource, progress: ProgressReporter
    ) -> None:
        self._images = images
        self._components = images.components
        self._layer_puller = layers
        self._origin = origin
        self._reference = origin.reference
        self._progress = progress

    async def run(self, wanted: Platform | None) -> None:
        reference = self._reference
        before = self._find_local(str(reference))
        if digest := await self._digest_if_up_to_date(before, wanted):
            self._progress.report_status(f"Pulling from {reference.path}", reference.tag or reference.digest)
            self._report_result(digest, newer=False)
            return
        if before is None:
            await self._check_digest_access()
        with self._components.pins.pin_scope() as hold:
            found = await resolve_manifest(self._origin, hold, wanted)
            self._progress.report_status(f"Pulling from {reference.path}", reference.tag or reference.digest)
            stored = await self._fetch_image(hold, found.manifest, wanted)
            self._add_references(stored, found.digest)
            if self._origin.is_public:
                layers = (layer.digest for layer in stored.manifest.layers)
                self._components.blobs.mark_public([found.digest, found.manifest.digest, stored.id, *layers])
        self._images.publish_event("pull", stored.id, reference.familiar)
        self._report_result(found.digest, newer=before is None or before.id != stored.id)

    def _find_local(self, text: str) -> StoredImage | None:
        try:
            return self._images.find(text)
        except ShoalError:
            return None

    async def _check_digest_access(self) -> None:
        """Confirm with the registry that the digest belongs to this repository, since a cached manifest may be another's.

        An unreachable registry is tolerated, unless the user is confined and the cluster registry holds the manifest. Raises
        Refusal and Unavailable.
        """
        digest, confined = self._reference.digest, is_confined()
        if not digest or not (confined or digest in self._components.blobs):
            return
        try:
            await (await self._origin.repository()).resolve_digest(digest)
        except (RegistryError, Unavailable) as error:
            away = isinstance(error, Unavailable) or retry.is_transient(error.status)
            if not away or (confined and await self._origin.is_in_cluster_registry(digest)):
                raise

    async def _digest_if_up_to_date(self, before: StoredImage | None, wanted: Platform | None) -> str:
        """Return the digest if the local image is up to date, otherwise "". Uses HEAD, which does not count toward pull quotas."""
        if before is None or not matches_platform(before, wanted or platforms.host_platform()):
            return ""
        name = self._reference.digest or self._reference.tag
        digest = self._reference.digest or await (await self._origin.repository()).resolve_digest(name)
        known = self._find_local(str(_digest_reference(self._reference, digest))) if digest else None
        return digest if known is not None and known.id == before.id else ""

    async def _fetch_image(self, hold: PinSet, found: FetchedManifest, wanted: Platform | None) -> StoredImage:
        manifest = parse_image_manifest(found)
        image = manifest.config.digest
        hold.add(image)
        config = await self._origin.fetch_blob(hold, manifest.config)
        parsed = parse_config(config)
        diff_ids = parsed.rootfs.diff_ids
        if len(diff_ids) != len(manifest.layers):
            raise InvalidArgument(
                f"the image's config has {len(diff_ids)} layers, but its manifest {len(manifest.layers)}"
            )
        chains = chain_ids(diff_ids)
        if image not in self._components.catalog:
            blobs = [layer.digest for layer in manifest.layers]
            self._components.garbage.leases.acquire(image, [*chains, *blobs])
        layers = await self._pull_layers(hold, manifest, diff_ids, chains, image)
        stored = await self._components.add_image(hold, config, layers, manifest=found.data)
        self._components.garbage.leases.release(image)
        if wanted and not matches_platform(stored, wanted):
            self._progress.report_status(
                f"image platform ({platforms.platform_of(stored.config)}) does not match the one asked for ({wanted})"
            )
        return stored

    async def _pull_layers(
        self, hold: PinSet, manifest: Manifest, diff_ids: list[str], chains: list[str], image: str
    ) -> list[Layer]:
        """Pull all layers concurrently; one failure cancels the rest. A permanent failure releases the lease on partial data."""
        parents = ["", *chains][:-1]
        try:
            async with asyncio.TaskGroup() as group:
                tasks = [
                    group.create_task(
                        self._layer_puller.pull(
                            hold,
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
            self._components.catalog.tag(self._reference._replace(digest=""), stored.id)
        self._components.catalog.tag(_digest_reference(self._reference, digest), stored.id)

    def _report_result(self, digest: str, *, newer: bool) -> None:
        self._progress.report_status(f"Digest: {digest}")
        words = "Downloaded newer image for" if newer else "Image is up to date for"
        self._progress.report_status(f"Status: {words} {self._reference.familiar}")


async def resolve_manifest(origin: PullSource, hold: PinSet, wanted: Platform | None) -> ResolvedManifest:
    """Resolve a tag or digest to an image manifest, following indexes."""
    top = found = await origin.fetch_manifest(hold, origin.reference.digest or origin.reference.tag)
    for _ in range(4):
        if found.media_type not in INDEX_TYPES:
            return ResolvedManifest(top.digest, found)
        entries = [
            entry for entry in parse_image_index(found).manifests if entry.media_type in (*MANIFEST_TYPES, *INDEX_TYPES)
        ]
        chosen = platforms.best_platform_index(
            wanted or platforms.host_platform(), [entry.platform for entry in entries]
        )
        found = await origin.fetch_manifest(hold, entries[chosen].digest)
    raise InvalidArgument(f"{origin.reference.familiar} is an index of indexes, more than 4 deep")


def parse_image_index(found: FetchedManifest) -> ImageIndex:
    try:
        return msgspec.convert(without_nulls(msgspec.json.decode(found.data)), ImageIndex)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"the registry sent an invalid index {found.digest}: {error}") from None


def parse_image_manifest(found: FetchedManifest) -> Manifest:
    """Parse and validate an image manifest. Raises Unsupported for other artifacts and InvalidArgument if it is malformed."""
    if found.media_type in DOCKER_SCHEMA1:
        raise Unsupported(
            "the registry has the image only as a manifest of Docker's schema 1, which is not supported any more: push the image again"
        )
    if found.media_type not in MANIFEST_TYPES:
        raise Unsupported(
            f"the registry sent a {found.media_type or 'nameless media type'!r}, which is no image manifest"
        )
    try:
        manifest = parse_manifest(found.data)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"the registry sent an invalid manifest {found.digest}: {error}") from None
    if manifest.config.media_type not in CONFIG_TYPES:
        raise Unsupported(f"{manifest.config.media_type!r} is no container image: it cannot run here")
    for part in (manifest.config, *manifest.layers):
        if not _is_digest(part.digest) or part.size < 0:
            raise InvalidArgument(
                f"the manifest {found.digest} names a blob by {part.digest!r}, which is no sha256 digest"
            )
    return manifest


def _is_digest(text: str) -> bool:
    algorithm, _, code = text.partition(":")
    return algorithm == "sha256" and len(code) == 64 and not code.strip("0123456789abcdef")


def _digest_reference(reference: Reference, digest: str) -> Reference:
    return reference._replace(tag="", digest=digest)


def matches_platform(stored: StoredImage, wanted: Platform) -> bool:
    """Return whether the image runs on the platform `wanted`."""
    return platforms.matches_any_platform(stored.config, [wanted])
