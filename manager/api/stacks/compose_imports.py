"""Endpoints that show and cancel a stack's import from Docker Compose. A deploy begins it."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Conflict, NotFound
from common.model.compose_import import REVERTING, UNCOMMITTED_STATES, ComposeImport
from common.responses.imports import ImportStatusJson
from manager.api.base import Endpoints
from manager.state.stacks.compose_imports import find_import, store_import
from manager.store.base import Change, StoreView

PATH = "/shoal/v1/cluster/imports/{name}"


class ComposeImportsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.inspect), web.delete(PATH, self.cancel)]

    async def inspect(self, request: web.Request) -> web.Response:
        await self._context.store.barrier()
        record = _require_import(self._context.view, request.match_info["name"])
        status: ImportStatusJson = {
            "State": record.state,
            "Active": record.is_active,
            "Engine": record.engine,
            "Message": record.message,
            "Notes": record.notes,
            "Error": record.error,
        }
        return http.json_response(status)

    async def cancel(self, request: web.Request) -> web.Response:
        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            record = _require_import(view, request.match_info["name"])
            if record.state not in (*UNCOMMITTED_STATES, REVERTING):
                raise Conflict(f"the import of project {record.stack} can no longer be canceled: it is {record.state}")
            return [store_import(view, replace(record, error=record.error or "it was canceled"))], None

        return await self._commit_and_respond(build)


def _require_import(view: StoreView, stack: str) -> ComposeImport:
    if record := find_import(view, stack):
        return record
    raise NotFound(f"stack {stack} has no import", ("stack", stack))
