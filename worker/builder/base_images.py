"""Finds or pulls the images that a build starts from or copies from, and pins them until the build ends."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from dataclasses import dataclass

from common.errors import InvalidArgument, NotFound, ShoalError
from common.text.image_reference import ImageReference, parse_reference
from worker.builder.base import BuildClient, BuildConfinement, BuildRequest
from worker.builder.confinement import foreign_image_error
from worker.builder.reporter import BuildStepReporter
from worker.host.locks import KeyedLocks
from worker.images.catalog import StoredImage
from worker.images.distribution import platforms
from worker.images.distribution.access import ImageOrigin, find_image_origin
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.platforms import Platform
from worker.images.pins import GcPinSet
from worker.images.store import LocalImageStore


@dataclass(eq=False)
class BaseImageResolver:
    """Resolves images for one build. Stages that need the same image share one pull."""

    images: LocalImageStore
    distribution: RegistryOperations
    request: BuildRequest
    client: BuildClient
    layer_pins: GcPinSet
    confinement: BuildConfinement | None = None

    def __post_init__(self) -> None:
        self._locks = KeyedLocks()
        self._resolved: set[str] = set()
        self._pulled: set[tuple[str, str]] = set()

    async def resolve(self, name: str, platform: str, reporter: BuildStepReporter) -> StoredImage:
        """Return the image, pulling it if it is missing, has the wrong platform, or --pull is set. Raises NotFound and pull errors."""
        requested = platforms.parse_platform(platform) if platform else None
        if self.confinement:
            name = str(_parse_image_name(name))  # a complete reference never matches an image ID
        async with self._locks[name]:
            if self.confinement and name not in self._resolved:
                await self._authorize(_parse_image_name(name), self.confinement)
            image = self._find_local(name, requested)
            if image is None or (self.request.pull and (name, platform) not in self._pulled and not _is_image_id(name)):
                await self._pull(name, platform, reporter)
                self._pulled.add((name, platform))
                image = self._find_local(name, requested)
            if image is None:
                raise NotFound(f"{name}: no matching image for {platform or 'this machine'}", ("image", name))
            self._resolved.add(name)
            self.layer_pins.add(image.id, *image.chains)
            if image.id in self.images.components.catalog:
                self.images.components.catalog.record_use(image.id, collectible=self.request.collectible)
            return image

    async def _authorize(self, reference: ImageReference, confinement: BuildConfinement) -> None:
        """Check that a confined build may read the image. The node may hold a copy that another user pulled or built.

        Raises Forbidden, or the registry's error.
        """
        if self.distribution.is_cluster_registry(reference.domain):
            await self._check_owner(reference, confinement)
            return
        image = self._find_local(str(reference), None)
        if image is None:
            return  # the registry authorizes the pull
        origin = find_image_origin(self.images, self.distribution, image, reference)
        if origin is ImageOrigin.LOCAL:
            await self._check_owner(reference, confinement)
        elif origin is ImageOrigin.PRIVATE:
            await self.distribution.describe(reference, await self.client.get_credentials(reference.domain))

    async def _check_owner(self, reference: ImageReference, confinement: BuildConfinement) -> None:
        owner = await confinement.check_repository(reference)
        # The managers know only the builds that were pushed.
        if confinement.preview_id and not owner and self.images.components.catalog.is_unpublished_build(reference):
            raise foreign_image_error(confinement.stack, reference)

    def _find_local(self, name: str, platform: Platform | None) -> StoredImage | None:
        try:
            image = self.images.find(name)
        except NotFound:
            return None
        config = image.config
        actual = Platform(os=config.os, architecture=config.architecture, variant=config.variant)
        matches = platform is None or not config.architecture or platforms.rank_platform(platform, actual) is not None
        return image if matches else None

    async def _pull(self, name: str, platform: str, reporter: BuildStepReporter) -> None:
        reference = _parse_image_name(name)
        credentials = await self.client.get_credentials(reference.domain)
        pull = self.distribution.pull(reference, credentials, platform=platform, collectible=self.request.collectible)
        async with aclosing(pull) as messages:
            async for message in messages:
                reporter.report_transfer(message)

    async def try_resolve(self, name: str, reporter: BuildStepReporter) -> StoredImage | None:
        """Return a --cache-from image, or None if it cannot be obtained within a minute."""
        try:
            async with asyncio.timeout(60):
                return await self.resolve(name, "", reporter)
        except (ShoalError, TimeoutError):
            return None


def _parse_image_name(name: str) -> ImageReference:
    try:
        return parse_reference(name).with_default_tag()
    except InvalidArgument as error:
        raise InvalidArgument(f"failed to parse stage name {name!r}: {error.message}") from None


def _is_image_id(name: str) -> bool:
    return name.startswith("sha256:")
