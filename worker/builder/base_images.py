"""Finds or pulls the images that a build starts from or copies from, and pins them until the build ends.

The first rule that applies to a name decides:

1. With --pull, the build pulls it.
2. A build for a service with data keeps the base that its `BasePolicy` names, unless the user has since set the node's tag.
   If the policy has no record, it keeps the base of the node's last build of that image, or else the node's tag.
3. The node's image is used if it is the user's, or if the build is a classic one, unless it was pulled for another platform.
4. The build uses the image that the registry has. If the registry fails, it uses the node's newest copy, with a warning.

Containers and other stacks rely on the node's tags, so a build pulls by digest if the tag exists or the platform is foreign.
Only --pull and the classic API move a tag, and never in a confined build.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NamedTuple

from common.compose.images import BaseMode
from common.errors import InvalidArgument, NotFound, ShoalError
from common.model import EPOCH
from common.model.registry import BaseImage
from common.reasons import ErrorCode
from common.text.image_reference import ImageReference, parse_reference
from worker.builder.base import BasePolicy, BuildClient, BuildConfinement, BuildRequest
from worker.builder.confinement import foreign_image_error
from worker.builder.reporter import BuildReporter, BuildStepReporter
from worker.host.locks import KeyedLocks
from worker.images.catalog import StoredImage
from worker.images.distribution import platforms
from worker.images.distribution.access import ImageOrigin, find_image_origin
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials, try_credentials
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.foreign_images import is_pulled_for_other_platform
from worker.images.pins import GcPinSet
from worker.images.store import LocalImageStore

CACHE_IMAGE_TIMEOUT = 60.0  # seconds
STALL_TIMEOUT = 20.0  # seconds without progress, for a pull that the build can do without


class _Choice(NamedTuple):
    """Holds a base. `current_digest` is what the registry has under its name, or "" if the build does not know."""

    image: StoredImage
    current_digest: str = ""


@dataclass(eq=False)
class BaseImageResolver:
    """Resolves images for one build. Stages that need the same image share one check and one pull."""

    images: LocalImageStore
    distribution: RegistryOperations
    request: BuildRequest
    client: BuildClient
    layer_pins: GcPinSet
    reporter: BuildReporter
    confinement: BuildConfinement | None = None

    def __post_init__(self) -> None:
        self._catalog = self.images.components.catalog
        self._policy = self.request.base_policy or BasePolicy()
        self._locks = KeyedLocks()
        self._authorized: set[str] = set()
        self._accepted_credentials: dict[str, RegistryCredentials] = {}  # by repository
        self._bases: dict[tuple[str, str], StoredImage] = {}  # by name and platform
        self._cache_images: dict[str, StoredImage] = {}

    async def resolve(self, name: str, platform: str, step: BuildStepReporter) -> StoredImage:
        """Return the image for a platform, by default the node's. Raises NotFound and pull errors."""
        name = self._normalize(name)
        async with self._locks[name]:
            if (name, platform) not in self._bases:
                choice = await self._choose(name, platform, step)
                self._bases[name, platform] = self._pin(choice.image)
                self._report(name, choice)
            return self._bases[name, platform]

    async def try_resolve(self, name: str, step: BuildStepReporter) -> StoredImage | None:
        """Return a --cache-from image, or None if it cannot be obtained within a minute."""
        try:
            name = self._normalize(name)
            async with asyncio.timeout(CACHE_IMAGE_TIMEOUT), self._locks[name]:
                if name not in self._cache_images:
                    image = await self._find_authorized(name, "")
                    if image is None or (self.request.pull and not _is_image_id(name)):
                        image = (await self._pull(_parse_image_name(name), "", step)).image
                    self._cache_images[name] = self._pin(image)
                return self._cache_images[name]
        except (ShoalError, TimeoutError):
            return None

    def _normalize(self, name: str) -> str:
        """A confined build gets a complete reference, which never matches an image ID."""
        return str(_parse_image_name(name)) if self.confinement else name

    def _pin(self, image: StoredImage) -> StoredImage:
        self.layer_pins.add(image.id, *image.chains)
        if image.id in self._catalog:
            self._catalog.record_use(image.id, collectible=self.request.collectible)
        return image

    def _report(self, name: str, choice: _Choice) -> None:
        if self.request.base_policy is None or self._catalog.is_referenced_by_id(name, choice.image.id):
            return
        reference = _parse_image_name(name)
        if reference.digest:
            return  # the Dockerfile decides

        digests = self._list_digests(choice.image, reference)
        is_current = choice.current_digest in digests
        layers = choice.image.manifest.layers
        base = BaseImage(
            name=str(reference),
            image_id=choice.image.id,
            digest=choice.current_digest if is_current else min(digests, default=""),
            created_at=_read_creation_time(choice.image),
            is_current=is_current,
            top_layer=layers[-1].digest if layers else "",
        )
        self.reporter.report_base(base, "" if is_current else choice.current_digest)

    async def _choose(self, name: str, platform: str, step: BuildStepReporter) -> _Choice:
        local = await self._find_authorized(name, platform)
        if local and self._catalog.is_referenced_by_id(name, local.id):
            return _Choice(local)
        reference = _parse_image_name(name)
        if self.request.pull:
            return await self._pull(reference, platform, step)

        if local:
            self.layer_pins.add(local.id, *local.chains)
        if self._catalog.is_build_tag(reference):  # record it while the image is collectible, which a use can end
            self._catalog.record_build_name(self.images.find(name).id, reference)
        if not platform and is_pulled_for_other_platform(self._catalog, name):
            local = None

        if kept := await self._find_kept(reference, local, platform, step):
            return _Choice(kept, await self._find_current_digest(reference, local))
        if local and not self._needs_check(reference):
            return _Choice(local)
        if fallback := await self._find_newest_copy(reference, platform):
            return await self._update(reference, fallback, platform, step)
        return await self._pull(reference, platform, step)

    def _needs_check(self, reference: ImageReference) -> bool:
        if self.request.is_classic or self._policy.mode == BaseMode.LOCAL:
            return False
        if self._policy.mode == BaseMode.REFRESH:
            return self._catalog.is_pulled_tag(reference)
        return self._catalog.is_build_tag(reference)

    async def _find_kept(
        self, reference: ImageReference, local: StoredImage | None, platform: str, step: BuildStepReporter
    ) -> StoredImage | None:
        """Return the base that a service with data stays on, if any."""
        if reference.digest or self._policy.mode not in (BaseMode.KEEP, BaseMode.KEEP_LOCAL):
            return None
        if self._policy.mode == BaseMode.KEEP_LOCAL:
            return self._find_last_local_base(reference, local, platform) or local
        previous = self._policy.find_image(reference)
        if previous is None:
            return None
        if not previous.digest:
            return local
        if local and (local.id == previous.image_id or self._is_set_since(reference, local, self._policy.released_at)):
            return local

        pinned = reference._replace(tag="", digest=previous.digest)
        image = await self._find_authorized(str(pinned), platform)
        if image and (platform or not is_pulled_for_other_platform(self._catalog, str(pinned))):
            return image
        try:
            return (await self._pull(pinned, platform, step)).image
        except ShoalError as error:
            raise NotFound(
                f"cannot get {pinned.familiar_reference}, the base that a service with data keeps: {error.message}",
                code=ErrorCode.KEPT_BASE_UNAVAILABLE,
            ) from None

    def _find_last_local_base(
        self, reference: ImageReference, local: StoredImage | None, platform: str
    ) -> StoredImage | None:
        """Return the copy that the node's last build of this image starts from. A pull by digest has not moved the tag to it."""
        if self.confinement or not self.request.tags:
            return None
        last = self._find_local(self.request.tags[0], platform or str(platforms.host_platform()))
        if last is None or (local and self._is_set_since(reference, local, last.record.tagged_at or EPOCH)):
            return None

        copies = (image for image in self._catalog if str(reference) in image.record.build_names)
        bases = (image for image in copies if image.chains and image.chains[-1] in last.chains)
        return max(bases, key=lambda image: (len(image.chains), _read_creation_time(image)), default=None)

    def _is_set_since(self, reference: ImageReference, local: StoredImage, since: datetime) -> bool:
        """Return whether the user has pulled, built or loaded the tag after that time."""
        if self._catalog.is_build_tag(reference):
            return False
        set_at = local.record.pulled_at if self._catalog.is_pulled_tag(reference) else local.record.tagged_at
        return set_at is not None and set_at > since

    async def _find_current_digest(self, reference: ImageReference, local: StoredImage | None) -> str:
        """Return "" for a user's tag, and if the registry fails."""
        if local and not self._catalog.is_build_tag(reference):
            return ""
        credentials = await self._find_credentials(reference)
        try:
            return await self.distribution.check_reference(reference, credentials)
        except ShoalError:
            return ""

    async def _find_newest_copy(self, reference: ImageReference, platform: str) -> StoredImage | None:
        """Return the best of the images that the node has had under the name. A confined build gets only those that it can name."""
        names = [str(reference)]
        if (previous := self._policy.find_image(reference)) and previous.digest:
            names.append(f"{reference.name}@{previous.digest}")
        if not self.confinement:
            names += [image.id for image in self._catalog if str(reference) in image.record.build_names]

        copies = [image for name in names if (image := await self._find_authorized(name, platform))]
        if not platform:
            copies = [image for image in copies if platforms.is_native(image.config)] or copies
        return max(
            copies, key=lambda image: (_read_creation_time(image), image.record.tagged_at or EPOCH), default=None
        )

    async def _update(
        self, reference: ImageReference, fallback: StoredImage, platform: str, step: BuildStepReporter
    ) -> _Choice:
        self.layer_pins.add(fallback.id, *fallback.chains)
        target = platforms.parse_platform(platform) if platform else platforms.host_platform()
        credentials = await self._find_credentials(reference)

        def find_copy(digest: str) -> StoredImage | None:
            return self._find_local(f"{reference.name}@{digest}", str(target))

        try:
            digest = await self.distribution.check_reference(
                reference, credentials, target, self.layer_pins, is_stored=lambda digest: bool(find_copy(digest))
            )
            pinned = reference._replace(tag="", digest=digest)
            image = find_copy(digest) or await self._download(pinned, platform, step, STALL_TIMEOUT)
        except (ShoalError, TimeoutError) as error:
            self.reporter.warn(
                f"cannot get the current {reference.familiar_reference} for {target}, so the build uses this node's copy "
                f"for {platforms.platform_of(fallback.config)}: {str(error) or 'the download has stalled'}"
            )
            return _Choice(fallback)
        self._record_copy(image, reference, pinned)
        return _Choice(image, digest)

    async def _pull(self, reference: ImageReference, platform: str, step: BuildStepReporter) -> _Choice:
        """Pull without a fallback."""
        may_move_tag = not self.confinement and (self.request.pull or self.request.is_classic)
        if reference.digest:
            pinned = reference._replace(tag="")
            image = await self._download(reference if may_move_tag else pinned, platform, step)
            self._catalog.record_build_name(image.id, pinned)
            return _Choice(image)

        is_missing = self._find_local(str(reference), "") is None
        is_native = (
            not platform or platforms.parse_platform(platform).architecture == platforms.host_platform().architecture
        )
        if may_move_tag or (is_missing and is_native):
            is_build_tag = is_missing or self._catalog.is_build_tag(reference)
            image = await self._download(reference, platform, step)
            if is_build_tag:
                self._catalog.record_build_name(image.id, reference)
            return _Choice(image, min(self._list_digests(image, reference), default=""))

        digest = await self.distribution.resolve_digest(reference, await self._find_credentials(reference))
        pinned = reference._replace(tag="", digest=digest)
        image = await self._download(pinned, platform, step)
        self._record_copy(image, reference, pinned)
        return _Choice(image, digest)

    def _record_copy(self, image: StoredImage, reference: ImageReference, pinned: ImageReference) -> None:
        """Record an image that was pulled by digest. Omit the tag if it may be the user's, or if other stacks must not fall back to it."""
        has_tag = self._find_local(str(reference), "") is image
        self._catalog.record_build_name(image.id, pinned if self.confinement or has_tag else reference)

    async def _download(
        self, reference: ImageReference, platform: str, step: BuildStepReporter, stall_timeout: float | None = None
    ) -> StoredImage:
        credentials = await self._find_credentials(reference)
        pull = self.distribution.pull(reference, credentials, platform=platform, collectible=self.request.collectible)
        async with aclosing(pull) as messages:
            while True:
                async with asyncio.timeout(stall_timeout):
                    message = await anext(messages, None)
                if message is None:
                    break
                step.report_transfer(message)

        image = self._find_local(str(reference), platform)
        if image is None:
            name = reference.familiar_reference
            raise NotFound(f"{name}: no matching image for {platform or 'this machine'}", ("image", name))
        return image

    async def _find_credentials(self, reference: ImageReference) -> RegistryCredentials:
        """Return the client's credentials, unless the build also has the cluster's and the registry denies them."""
        own = await self.client.get_credentials(reference.domain)
        stored = self.client.get_cluster_credentials(reference.domain)
        if stored == ANONYMOUS:
            return own

        async def check(credentials: RegistryCredentials) -> RegistryCredentials:
            await self.distribution.check_reference(reference, credentials)
            return credentials

        if reference.name not in self._accepted_credentials:
            try:
                self._accepted_credentials[reference.name] = await try_credentials((own, stored), check)
            except ShoalError:  # the caller's own request reports it, or uses the node's copy
                self._accepted_credentials[reference.name] = stored
        return self._accepted_credentials[reference.name]

    def _list_digests(self, image: StoredImage, reference: ImageReference) -> set[str]:
        names = self._catalog.references(image.id)
        return {name.digest for name in names if name.digest and name.name == reference.name}

    def _find_local(self, name: str, platform: str) -> StoredImage | None:
        """Without a platform, an image of any platform matches."""
        targets = [platforms.parse_platform(platform)] if platform else []
        try:
            image = self.images.find(name)
        except NotFound:
            return None
        return image if not targets or platforms.matches_any_platform(image.config, targets) else None

    async def _find_authorized(self, name: str, platform: str) -> StoredImage | None:
        if self.confinement and name not in self._authorized:
            await self._authorize(_parse_image_name(name), self.confinement)
            self._authorized.add(name)
        return self._find_local(name, platform)

    async def _authorize(self, reference: ImageReference, confinement: BuildConfinement) -> None:
        """Check that a confined build may read the image. The node may hold a copy that another user pulled or built.

        Raises Forbidden, or the registry's error.
        """
        if self.distribution.is_cluster_registry(reference.domain):
            await self._check_owner(reference, confinement)
            return
        image = self._find_local(str(reference), "")
        if image is None:
            return  # the registry authorizes the pull
        origin = find_image_origin(self.images, self.distribution, image, reference)
        if origin is ImageOrigin.LOCAL:
            await self._check_owner(reference, confinement)
        elif origin is ImageOrigin.PRIVATE:
            await self.distribution.describe(reference, await self._find_credentials(reference))

    async def _check_owner(self, reference: ImageReference, confinement: BuildConfinement) -> None:
        owner = await confinement.check_repository(reference)
        # The managers know only the builds that were pushed.
        if confinement.preview_id and not owner and self._catalog.is_unpublished_build(reference):
            raise foreign_image_error(confinement.stack, reference)


def _read_creation_time(image: StoredImage) -> datetime:
    created = image.config.created or EPOCH
    return created if created.tzinfo else created.replace(tzinfo=UTC)


def _parse_image_name(name: str) -> ImageReference:
    try:
        return parse_reference(name).with_default_tag()
    except InvalidArgument as error:
        raise InvalidArgument(f"failed to parse stage name {name!r}: {error.message}") from None


def _is_image_id(name: str) -> bool:
    return name.startswith("sha256:")
