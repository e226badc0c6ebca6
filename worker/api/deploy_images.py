"""Restricts users with the deploy role to building, tagging and pushing their stacks' images.

All users of a node share its image names, so a deploy user can name only the cluster registry's repositories that belong to one of
the user's stacks. The manager determines a repository's owner, because one stack's name can be a prefix of another's.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Forbidden
from common.fs.gitsource import is_download_url, parse_git_url
from common.net.registry_address import is_local_registry, local_registry_domain
from common.protocol.registry_api import REPOSITORY_OWNER_PATH
from common.settings import DaemonSettings
from common.text.image_reference import ImageReference, parse_reference
from worker.builder.base import BuildConfinement, BuildRequest
from worker.builder.confinement import forbidden_in_build
from worker.membership.manager_api import LocalManagerClient

_CLASSIC_BUILDER_HINT = "use `shoal build`, or set DOCKER_BUILDKIT=0"


@dataclass(frozen=True)
class DeployRoleImageAccess:
    """Checks the current caller's access to images. Other roles pass every check. All methods raise Forbidden and Unavailable."""

    settings: DaemonSettings
    manager: LocalManagerClient

    async def check_image_name(self, name: str) -> None:
        """Check that `name` is in a repository of the caller's stacks. An image ID never is."""
        if caller.current_caller().role == DEPLOY:
            await self._require_own_stack(name)

    async def confine_build(
        self, request: BuildRequest, query: Mapping[str, str], named_contexts: Mapping[str, str]
    ) -> BuildConfinement | None:
        """Return the confinement of a deploy user's build, which belongs to the stack that owns its tags."""
        if caller.current_caller().role != DEPLOY:
            return None
        if query.get("version") == "2" or ":" in query.get("buildid", ""):
            raise forbidden_in_build("use the BuildKit protocol", _CLASSIC_BUILDER_HINT)
        if query.get("remote") or any(is_download_url(url) or parse_git_url(url) for url in named_contexts.values()):
            raise forbidden_in_build("use a remote context", "download it first, and build from the directory")
        stacks = {await self._require_own_stack(tag) for tag in request.tags}
        if len(stacks) != 1:
            raise Forbidden(f"a build with role {DEPLOY} must be tagged for exactly one stack: {self._naming_hint()}")
        return BuildConfinement(stacks.pop(), self._find_owner)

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
            return f"use a name such as {registry}/{caller.current_caller().stacks[0].lower()}/NAME"
        return "this role needs the built-in registry, which an admin can enable with --registry localhost:5000"
