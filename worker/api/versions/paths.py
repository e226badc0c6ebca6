"""Routes paths with an API version prefix as if they had none."""

from __future__ import annotations

import re
from typing import NamedTuple, cast

from aiohttp import web
from yarl import URL

VERSION_MATCH_KEY = "api_version"  # key in the request's match_info
_VERSIONED_PATH = re.compile(r"/v([0-9.]+)(/.*)")


class _RoutingRequest(NamedTuple):
    """Holds the request attributes that the router reads. Cloning the request would cost more than the routing itself."""

    method: str
    rel_url: URL


class VersionPrefixResource(web.DynamicResource):
    """Serves every route of `router` under any "/v<version>" prefix.

    Registering each route twice would double the patterns compiled at startup, and each request would be matched against about a
    hundred patterns.
    """

    def __init__(self, router: web.UrlDispatcher) -> None:
        super().__init__(f"/v{{{VERSION_MATCH_KEY}:[0-9.]+}}{{path:/.*}}")
        self._router = router

    async def resolve(self, request: web.Request) -> tuple[web.UrlMappingMatchInfo | None, set[str]]:
        parts = _VERSIONED_PATH.fullmatch(request.rel_url.raw_path)
        if parts is None or _VERSIONED_PATH.fullmatch(parts[2]):
            return None, set()
        unversioned = _RoutingRequest(request.method, URL.build(path=parts[2], encoded=True))
        match = await self._router.resolve(cast(web.Request, unversioned))
        if match.http_exception is not None:
            error = match.http_exception
            return None, error.allowed_methods if isinstance(error, web.HTTPMethodNotAllowed) else set()
        match[VERSION_MATCH_KEY] = parts[1]
        return match, set()
