"""Restricts users with the deploy role to building, tagging and pushing their stacks' images.

All users of a node share its image names, so a deploy user can name only the cluster registry's repositories that belong to one of
the user's stacks. The manager determines a repository's owner, because one stack's name can be a prefix of another's.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

import msgspec

from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Forbidden
from common.fs.gitsource import is_download_url, parse_git_url
from common.net.registry_address import is_local_registry, local_registry_domain
from common.protocol.registry_api import REPOSITORY_OWNER_PATH
from common.protocol.registry_credentials_api import REGISTRY_CREDENTIALS_PATH
from common.settings import DaemonSettings
from common.text.image_reference import ImageReference, parse_reference
from worker.api.access.preview_access import PreviewAccess
from worker.builder.base import BuildConfinement, BuildRequest
from worker.builder.confinement import forbidden_in_build, foreign_image_error
from worker.images.catalog import ImageCatalog
from worker.membership.manager_api import LocalManagerClient

_CLASSIC_BUILDER_HINT = "use `shoal build`, or set DOCKER_BUILDKIT=0"


@dataclass(frozen=True)
class DeployRoleImageAccess:
    """Checks the current caller's access to images. Other roles pass every check, unless the image is for a preview.

    All methods raise Forbidden and Unavailable, and Conflict if a preview cannot be created.
    """

    settings: DaemonSettings
    manager: LocalManagerClient
    previews: PreviewAccess
    catalog: ImageCatalog

    async def check_image_name(self, name: str) -> None:
        """Check that `name` is in a repository of the caller's stacks. An image ID never is."""
        if caller.current_caller().role == DEPLOY:
            await self._require_own_stack(name)

    async def fetch_cluster_credentials(self) -> dict[str, str]:
        """Return the cluster's X-Registry-Auth headers that the caller's services can use, by registry."""
        return msgspec.json.decode(await self.manager.call("GET", REGISTRY_CREDENTIALS_PATH), type=dict[str, str])

    async def check_new_name(self, source: str, name: str) -> None:
        """If `name` belongs to a preview, check that `source` is no other stack's image, and register the preview."""
        preview = await self.previews.find_preview_of_image(name)
        if not preview:
            return

        image = self.catalog.find(source)
        references = self.catalog.references(image.id)
        owners = [await self.previews.find_preview_of_image(str(reference)) for reference in references]
        if not self.catalog.is_referenced_by_id(source, image.id):
            references = [parse_reference(source).with_default_tag()]

        async with self.previews.register_and_confine(preview):
            if preview not in owners:
                await self._check_readable(preview, references)

    async def _check_readable(self, preview: str, references: Iterable[ImageReference]) -> None:
        for reference in references:
            await self._find_owner_for_preview(preview, reference)
            if self.catalog.is_unpublished_build(reference):
                raise foreign_image_error(preview, reference)

    @asynccontextmanager
    async def confine_build(
        self, request: BuildRequest, query: Mapping[str, str], named_contexts: Mapping[str, str]
    ) -> AsyncIterator[BuildConfinement | None]:
        """Confine the build of a deploy user or of a preview to the stack that owns its tags. It runs within the block."""
        is_deploy_user = caller.current_caller().role == DEPLOY
        preview = await self._find_preview_of_build(request, query.get("stack", ""))
        if not (is_deploy_user or preview):
            yield None
            return

        if query.get("version") == "2" or ":" in query.get("buildid", ""):
            raise forbidden_in_build("use the BuildKit protocol", _CLASSIC_BUILDER_HINT)
        if query.get("remote") or _has_remote_source(named_contexts.values()):
            raise _remote_context_error()
        stack = await self._require_one_stack(request.tags) if is_deploy_user else preview

        if preview:
            async with self._confine_to_preview(preview) as confinement:
                yield confinement
        else:
            yield BuildConfinement(stack, self._find_owner)

    @asynccontextmanager
    async def confine_buildkit_build(
        self, request: BuildRequest, sources: Iterable[str]
    ) -> AsyncIterator[BuildConfinement | None]:
        """Confine a build over BuildKit's protocol, which only admins can use, if it is for a preview."""
        preview = await self._find_preview_of_build(request)
        if not preview:
            yield None
            return

        if _has_remote_source(sources):
            raise _remote_context_error()
        async with self._confine_to_preview(preview) as confinement:
            yield confinement

    @asynccontextmanager
    async def _confine_to_preview(self, preview: str) -> AsyncIterator[BuildConfinement]:
        async with self.previews.renew_and_confine(preview) as (preview_id, group_id):
            yield BuildConfinement(preview, partial(self._find_owner_for_preview, preview), preview_id, group_id)

    async def _find_preview_of_build(self, request: BuildRequest, content_stack: str = "") -> str:
        """Return the preview that owns a build's tags or content, or "". Raises Forbidden unless it owns all of them."""
        await self.previews.check_compose_project(request.labels)
        owners = {await self.previews.find_preview_of_image(tag) for tag in request.tags}
        if content_stack:
            owners.add(content_stack if await self.previews.is_preview(content_stack) else "")

        preview = max(owners, default="")
        if len(owners) > 1:
            raise Forbidden(
                f"a build for preview {preview} cannot also use tags or content outside it: "
                f"use only repositories named {preview}/NAME or {preview}-NAME"
            )
        return preview

    async def _find_owner_for_preview(self, preview: str, image: ImageReference) -> str:
        try:
            return await self._find_owner(image)
        except Forbidden:
            raise foreign_image_error(preview, image) from None

    async def _require_one_stack(self, tags: Sequence[str]) -> str:
        stacks = {await self._require_own_stack(tag) for tag in tags}
        if len(stacks) != 1:
            raise Forbidden(f"a build with role {DEPLOY} must be tagged for exactly one stack: {self._naming_hint()}")
        return stacks.pop()

    async def _require_own_stack(self, name: str) -> str:
        image = parse_reference(name)
        with suppress(Forbidden):  # the response must not reveal whether another stack exists
            if is_local_registry(image.domain, self.settings.registry) and (stack := await self._find_owner(image)):
                return stack
        raise Forbidden(f"role {DEPLOY} is not allowed to use the image name {name}: {self._naming_hint()}")

    async def _find_owner(self, image: ImageReference) -> str:
        """Return the caller's stack that owns the image's repository, or "" if no stack does."""
        name = image.familiar_name if image.name.startswith("docker.io/") else image.path
        response = await self.manager.call("GET", REPOSITORY_OWNER_PATH, name=name)
        return msgspec.json.decode(response, type=dict[str, str])["Stack"]

    def _naming_hint(self) -> str:
        if registry := local_registry_domain(self.settings.registry):
            user = caller.current_caller()
            suffix = "-NUMBER" if user.stacks[0] in user.preview_groups else ""
            return f"use a name such as {registry}/{user.stacks[0].lower()}{suffix}/NAME"
        return "this role needs the built-in registry, which an admin can enable with --registry localhost:5000"


def _has_remote_source(sources: Iterable[str]) -> bool:
    return any(is_download_url(source) or parse_git_url(source) for source in sources)


def _remote_context_error() -> Forbidden:
    return forbidden_in_build("use a remote context", "download it first, and build from the directory")
