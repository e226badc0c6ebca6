"""Reports which stack owns a repository of the cluster registry, so that the local node can authorize builds and pushes."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Forbidden
from common.protocol.registry_api import REPOSITORY_OWNER_PATH
from manager.api.base import Endpoints
from manager.state.scoped_view import StackOwnership, StackScopedView


class RepositoryOwnerApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(REPOSITORY_OWNER_PATH, self.find_owner)]

    async def find_owner(self, request: web.Request) -> web.Response:
        """Return the owner as `Stack`, which is "" if there is none. Raises Forbidden if it is another user's stack."""
        user, name = caller.current_caller(), request.query.get("name", "")
        view = self._context.store.view()
        stack = StackOwnership(view, user.stacks).owner_of_repository(name)
        is_visible = user.has_stack(stack) or StackScopedView(view, user.stacks).is_repository_visible(name)
        if user.role == DEPLOY and not is_visible:
            raise Forbidden(f"user {user.name} is not allowed to use repository {name}, which belongs to another stack")
        return http.json_response({"Stack": stack})
