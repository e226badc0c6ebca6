"""Endpoint that removes some services of a stack. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from aiohttp import web

from common.api import http
from common.auth import caller
from common.errors import InvalidArgument
from manager.api.base import Endpoints
from manager.stacks.service_removal import plan_service_removal
from manager.store.base import Change, StoreView
from manager.validation import confinement


class StackServicesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.delete("/shoal/v1/cluster/stacks/{name}/services", self.remove)]

    async def remove(self, request: web.Request) -> web.Response:
        """Remove each `service`. With `volumes` and `anonymous-volumes`, also remove those from the nodes."""
        stack = request.match_info["name"]
        confinement.check_stack_access(stack, caller.current_caller())
        names = request.query.getall("service", [])
        if not names:
            raise InvalidArgument("missing required parameter 'service'")
        volumes = http.query_bool(request, "volumes")
        anonymous = http.query_bool(request, "anonymous-volumes")

        def build(view: StoreView) -> tuple[Sequence[Change], dict[str, Any]]:
            changes, steps = plan_service_removal(view, stack, names, volumes=volumes, anonymous_volumes=anonymous)
            return changes, {"Steps": steps}

        return http.json_response(await self._context.transact(build))
