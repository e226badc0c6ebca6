"""Confines a request that builds, uploads or resolves images for a preview to that one preview, whoever sends it.

The request continues as a deploy user who has no other stack. The node learns the groups from the stream of users, so requests for
other stacks need no call to a manager.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass

import msgspec

from common.auth import caller
from common.auth.caller import ADMIN, DEPLOY, Caller
from common.errors import Forbidden
from common.net.registry_address import is_local_registry
from common.previews import PREVIEWS_PATH, iter_preview_prefixes
from common.responses.previews import PreviewJson
from common.settings import DaemonSettings
from common.text.image_reference import DEFAULT_DOMAIN, parse_reference
from worker.builder.previews import PreviewBuildData
from worker.compose_import.engine import PROJECT_LABEL
from worker.membership.authenticator import UserAuthenticator
from worker.membership.manager_api import LocalManagerClient


@dataclass(frozen=True)
class PreviewAccess:
    """Recognizes only the previews that the caller has access to. The checks of the deploy role reject all others."""

    settings: DaemonSettings
    manager: LocalManagerClient
    users: UserAuthenticator
    build_data: PreviewBuildData

    async def is_preview(self, stack: str) -> bool:
        return bool(stack) and await self._find_reserving_preview(stack) == stack

    async def check_compose_project(self, labels: Mapping[str, str] | None) -> None:
        """Raise Forbidden if Docker Compose is creating an object for a preview. No admission would confine it."""
        project = (labels or {}).get(PROJECT_LABEL, "")
        if await self.is_preview(project):
            raise Forbidden(
                f"{project} is a preview, and Docker Compose cannot isolate it from other stacks: run `shoal up -p {project}`"
            )

    async def find_preview_of_image(self, name: str) -> str:
        """Return the preview that owns this name in the cluster's registry or on the node, or "". Raises InvalidArgument."""
        image = parse_reference(name)
        if image.domain == DEFAULT_DOMAIN:
            return await self._find_reserving_preview(image.familiar_name)
        if is_local_registry(image.domain, self.settings.registry):
            return await self._find_reserving_preview(image.path)
        return ""

    @asynccontextmanager
    async def confine(self, stack: str) -> AsyncIterator[None]:
        """If the stack is a preview, limit the caller to it within the block."""
        user = caller.current_caller()
        if await self.is_preview(stack):
            caller.set_caller(Caller(user.name, DEPLOY, (stack,), user.address))
        try:
            yield
        finally:
            caller.set_caller(user)

    @asynccontextmanager
    async def register_and_confine(self, stack: str) -> AsyncIterator[str]:
        """Confine a block that leaves data on the node. Yield the preview's ID, or "" for another stack. Raises ShoalError."""
        if not await self.is_preview(stack):
            yield ""
            return

        preview_id = await self._find_id(stack) or (await self._register(stack))["ID"]
        with self.build_data.track_request(preview_id):
            async with self.confine(stack):
                yield preview_id

    @asynccontextmanager
    async def renew_and_confine(self, stack: str) -> AsyncIterator[tuple[str, str]]:
        """Confine the build of a preview. Yield its ID and its group's. Raises ShoalError."""
        preview = await self._register(stack)
        group_id = preview["GroupID"]
        with self.build_data.track_request(preview["ID"]), self.build_data.track_request(group_id):
            async with self.confine(stack):
                yield preview["ID"], group_id

    async def _register(self, stack: str) -> PreviewJson:
        response = await self.manager.call("POST", f"{PREVIEWS_PATH}/{stack}")
        return msgspec.json.decode(response, type=PreviewJson)

    async def _find_id(self, stack: str) -> str:
        async with self.confine(stack):  # the list then has no other preview
            response = await self.manager.call("GET", PREVIEWS_PATH)
        for preview in msgspec.json.decode(response, type=list[PreviewJson]):
            if preview["Name"] == stack and not preview["IsRemoving"]:
                return preview["ID"]
        return ""

    async def _find_reserving_preview(self, name: str) -> str:
        user = caller.current_caller()
        for prefix in iter_preview_prefixes(name):
            has_access = user.role == ADMIN or user.has_stack(prefix.stack)
            if has_access and prefix.group in await self.users.get_preview_groups():
                return prefix.stack
        return ""
