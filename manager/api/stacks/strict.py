"""Endpoints for the strict setting of a stack. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.responses.stacks import StrictJson
from manager.api.base import Endpoints
from manager.api.stacks.stack_variables import accessible_stack
from manager.api.stacks.stacks import PATH
from manager.stacks.strict import is_stack_strict, set_stack_strict
from manager.store.base import Change, StoreView


class StrictStacksApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(f"{PATH}/{{name}}/strict", self.inspect),
            web.post(f"{PATH}/{{name}}/strict", self.update),
        ]

    async def inspect(self, request: web.Request) -> web.Response:
        response: StrictJson = {"Strict": is_stack_strict(self._context.view, accessible_stack(request))}
        return http.json_response(response)

    async def update(self, request: web.Request) -> web.Response:
        """Turn the setting on, or off with `enabled=false`."""
        stack = accessible_stack(request)
        is_strict = http.query_bool(request, "enabled", default=True)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            return set_stack_strict(view, stack, is_strict=is_strict), None

        await self._context.store.barrier()  # a request that seems to change nothing commits nothing
        return await self._commit_and_respond(build)
