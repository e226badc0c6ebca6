"""Reads from a registry which platforms an image supports and which volumes it declares, without downloading the image."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from common.errors import NotFound
from worker.images.config import parse_image_config
from worker.images.distribution.media import INDEX_TYPES
from worker.images.distribution.platforms import Platform, best_platform_index, host_platform, platform_of
from worker.images.distribution.pull import parse_image_index, parse_image_manifest
from worker.images.distribution.repository import RegistryRepositoryClient

MAX_CACHED_DESCRIPTIONS = 1000


class ImageDescription(NamedTuple):
    """Describes a manifest or an index. `manifest_digests` has one entry for each of `platforms`."""

    media_type: str
    digest: str
    size: int
    platforms: Sequence[Platform]
    manifest_digests: Sequence[str]

    def manifest_digest_for(self, platform: Platform) -> str:
        """Return the digest of the manifest that a node of this platform would pull, or "" if there is none."""
        with suppress(NotFound):
            return self.manifest_digests[best_platform_index(platform, self.platforms)]
        return ""

    def to_api(self) -> dict[str, Any]:
        """Return the body of GET /distribution/{name}/json."""
        descriptor = {"mediaType": self.media_type, "digest": self.digest, "size": self.size}
        return {"Descriptor": descriptor, "Platforms": [*map(_platform_fields, self.platforms)]}


class ImageDescriber:
    """Describes images with as few manifest downloads as possible, because registries count them toward pull limits."""

    def __init__(self) -> None:
        self._cache: dict[tuple[str, str], ImageDescription] = {}  # by repository and digest, oldest first
        self._volumes: dict[tuple[str, str], list[str]] = {}  # likewise

    async def describe(self, repository: RegistryRepositoryClient) -> ImageDescription:
        """Describe the repository's reference. The registry authorizes every call, even if the description is cached."""
        reference = repository.reference
        name = reference.digest or reference.tag
        digest = await repository.resolve_digest(name)
        if cached := self._cache.get((reference.name, digest)):
            return cached

        description = await _fetch_description(repository, name)
        self._cache[reference.name, description.digest] = description
        if len(self._cache) > MAX_CACHED_DESCRIPTIONS:
            del self._cache[next(iter(self._cache))]
        return description

    async def list_volumes(self, repository: RegistryRepositoryClient) -> list[str]:
        """Return the image's VOLUME paths, preferably for this node's platform."""
        description = await self.describe(repository)
        if not description.manifest_digests:
            return []
        digest = description.manifest_digest_for(host_platform()) or description.manifest_digests[0]
        key = (repository.reference.name, digest)
        if key not in self._volumes:
            manifest = parse_image_manifest(await repository.fetch_manifest(digest))
            image = parse_image_config(await repository.fetch_small_blob(manifest.config.digest))
            self._volumes[key] = sorted(image.config.volumes or ())
            if len(self._volumes) > MAX_CACHED_DESCRIPTIONS:
                del self._volumes[next(iter(self._volumes))]
        return self._volumes[key]


async def _fetch_description(repository: RegistryRepositoryClient, name: str) -> ImageDescription:
    manifest = await repository.fetch_manifest(name)
    if manifest.media_type in INDEX_TYPES:
        entries = parse_image_index(manifest).manifests
        platforms = [entry.platform for entry in entries]
        digests = [entry.digest for entry in entries]
    else:
        config = await repository.fetch_small_blob(parse_image_manifest(manifest).config.digest)
        platforms = [platform_of(parse_image_config(config))]
        digests = [manifest.digest]
    return ImageDescription(manifest.media_type, manifest.digest, len(manifest.data), platforms, digests)


def _platform_fields(platform: Platform) -> dict[str, str]:
    fields = {"architecture": platform.architecture, "os": platform.os, "variant": platform.variant}
    return {key: value for key, value in fields.items() if value}
