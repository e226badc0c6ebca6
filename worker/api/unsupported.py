"""Serves the Docker endpoints that Shoal does not support (plugins and checkpoints) with empty lists or explanatory errors."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.errors import NotFound, Unsupported

_PLUGINS_MESSAGE = "plugins are not supported: use the built-in volume, network and log drivers"
_CHECKPOINTS_MESSAGE = "container checkpoints are not supported"
_UNSUPPORTED_ROUTES = (
    ("GET", "/containers/{id}/checkpoints", _CHECKPOINTS_MESSAGE),
    ("POST", "/containers/{id}/checkpoints", _CHECKPOINTS_MESSAGE),
    ("DELETE", "/containers/{id}/checkpoints/{name}", _CHECKPOINTS_MESSAGE),
    ("GET", "/plugins/privileges", _PLUGINS_MESSAGE),
    ("POST", "/plugins/pull", _PLUGINS_MESSAGE),
    ("POST", "/plugins/create", _PLUGINS_MESSAGE),
)
_PLUGIN_ACTIONS = (
    ("GET", "json"),
    ("POST", "enable"),
    ("POST", "disable"),
    ("POST", "upgrade"),
    ("POST", "push"),
    ("POST", "set"),
)


def routes() -> list[web.RouteDef]:
    """Return the routes. Register them before the image routes, whose patterns match almost anything."""
    return [
        *[web.route(method, path, _unsupported_handler(message)) for method, path, message in _UNSUPPORTED_ROUTES],
        *[web.route(method, f"/plugins/{{name:.+}}/{verb}", _plugin_not_found) for method, verb in _PLUGIN_ACTIONS],
        web.delete("/plugins/{name:.+}", _plugin_not_found),
        web.get("/plugins", _list_plugins),
    ]


def _unsupported_handler(message: str) -> http.Handler:
    async def refuse(_: web.Request) -> web.StreamResponse:
        raise Unsupported(message)

    return refuse


async def _list_plugins(_: web.Request) -> web.Response:
    return http.json_response([])


async def _plugin_not_found(request: web.Request) -> web.Response:
    name = request.match_info["name"]
    raise NotFound(f'plugin "{name}" not found', ("plugin", name))
