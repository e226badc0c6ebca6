"""Reads from a registry which platforms an image supports and which volumes it declares, without downloading the image."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from common.errors import NotFound, TooLarge
from worker.images.config import ImageConfig, parse_image_config
from worker.images.distribution.media import INDEX_TYPES
from worker.images.distribution.origin import ImagePullSource
from worker.images.distribution.platforms import Platform, best_platform_index, host_platform, platform_of
from worker.images.distribution.pull import parse_image_index, parse_image_manifest
from worker.images.distribution.repository import MAX_JSON_BYTES, FetchedManifest, ManifestHead
from worker.images.pins import GcPinSet, GcPinTracker

MAX_CACHED_DESCRIPTIONS = 1000


class ImageDescription(NamedTuple):
    """Describes a manifest or an index. `manifest_digests` and `manifest_sizes` have one entry for each of `platforms`."""

    media_type: str
    digest: str
    size: int
    platforms: Sequence[Platform]
    manifest_digests: Sequence[str]
    manifest_sizes: Sequence[int] = ()

    def manifest_digest_for(self, platform: Platform) -> str:
        """Return the digest of the manifest that a node of this platform would pull, or "" if there is none."""
        with suppress(NotFound):
            return self.manifest_digests[best_platform_index(platform, self.platforms)]
        return ""

    def has_same_images(self, other: ImageDescription, platforms: Collection[Platform]) -> bool:
        """Return whether nodes of these platforms would pull the same images. An index also changes for others, and for attestations."""
        return bool(platforms) and all(self.manifest_digest_for(p) == other.manifest_digest_for(p) for p in platforms)

    def to_api(self) -> dict[str, Any]:
        """Return the body of GET /distribution/{name}/json."""
        descriptor = {"mediaType": self.media_type, "digest": self.digest, "size": self.size}
        return {"Descriptor": descriptor, "Platforms": [*map(_platform_fields, self.platforms)]}


class ImageDescriber:
    """Describes images from the manifests that the cluster shares, because registries count downloads toward pull limits."""

    def __init__(self, pins: GcPinTracker) -> None:
        self._pins = pins
        self._cache: dict[tuple[str, str], ImageDescription] = {}  # by repository and digest, oldest first
        self._volumes: dict[tuple[str, str], list[str]] = {}  # likewise

    async def describe(self, origin: ImagePullSource) -> ImageDescription:
        """Describe the source's reference. The registry authorizes every call, even if the description is cached."""
        head = await origin.resolve()
        key = (origin.reference.name, head.digest)
        if key not in self._cache:
            with self._pins.pin_scope() as pins:
                self._cache[key] = await _fetch_description(origin, pins)
            if len(self._cache) > MAX_CACHED_DESCRIPTIONS:
                del self._cache[next(iter(self._cache))]
        return self._cache[key]

    async def list_volumes(self, origin: ImagePullSource) -> list[str]:
        """Return the image's VOLUME paths, preferably for this node's platform."""
        description = await self.describe(origin)
        if not description.manifest_digests:
            return []
        digest = description.manifest_digest_for(host_platform()) or description.manifest_digests[0]
        size = description.manifest_sizes[description.manifest_digests.index(digest)]
        key = (origin.reference.name, digest)
        if key not in self._volumes:
            with self._pins.pin_scope() as pins:
                manifest = await origin.fetch_manifest(pins, ManifestHead(digest, size))
                image = await _fetch_config(origin, pins, manifest)
            self._volumes[key] = sorted(image.config.volumes or ())
            if len(self._volumes) > MAX_CACHED_DESCRIPTIONS:
                del self._volumes[next(iter(self._volumes))]
        return self._volumes[key]


async def _fetch_description(origin: ImagePullSource, pins: GcPinSet) -> ImageDescription:
    manifest = await origin.fetch_root_manifest(pins)
    if manifest.media_type in INDEX_TYPES:
        entries = parse_image_index(manifest).manifests
        platforms = [entry.platform for entry in entries]
        digests = [entry.digest for entry in entries]
        sizes = [entry.size for entry in entries]
    else:
        platforms = [platform_of(await _fetch_config(origin, pins, manifest))]
        digests = [manifest.digest]
        sizes = [len(manifest.data)]
    return ImageDescription(manifest.media_type, manifest.digest, len(manifest.data), platforms, digests, sizes)


async def _fetch_config(origin: ImagePullSource, pins: GcPinSet, manifest: FetchedManifest) -> ImageConfig:
    config = parse_image_manifest(manifest).config
    if config.size > MAX_JSON_BYTES:
        raise TooLarge(f"image config {config.digest} exceeds the limit of {MAX_JSON_BYTES} bytes")
    return parse_image_config(await origin.fetch_blob(pins, config))


def _platform_fields(platform: Platform) -> dict[str, str]:
    fields = {"architecture": platform.architecture, "os": platform.os, "variant": platform.variant}
    return {key: value for key, value in fields.items() if value}
