"""Provides the base class of the API handlers."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from aiohttp import web

from common.api import http
from manager.context import Context
from manager.store.base import Change, StoreView


class Endpoints:
    """Base class for the handlers of one resource. Subclasses list their handlers in `routes()`."""

    def __init__(self, context: Context) -> None:
        self._context = context

    async def _commit_and_respond(
        self, build: Callable[[StoreView], tuple[Sequence[Change], None]], status: int = 204
    ) -> web.Response:
        await self._context.transact(build)
        return http.empty_response(status)
