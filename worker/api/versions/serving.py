"""Wraps handlers so that requests and responses follow the client's API version."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec
from aiohttp import web
from multidict import MultiDict

from common.api.http import Handler
from common.errors import InvalidArgument
from worker.api.versions.changes import RESPONSE_RULES
from worker.api.versions.negotiation import (
    API_VERSION_KEY,
    ApiVersion,
    api_version_of_request,
    parse_supported_api_version,
    response_api_version_range,
)
from worker.api.versions.paths import VERSION_MATCH_KEY

Query = MultiDict[str]


def versioned_handler(route: web.RouteDef) -> Handler:
    """Wrap a route's handler to serve all supported versions and reject the others."""
    return partial(_serve, f"{route.method} {route.path}", route.handler)


async def _serve(name: str, handler: Handler, request: web.Request) -> web.StreamResponse:
    if (text := request.match_info.get(VERSION_MATCH_KEY)) is not None:
        request[API_VERSION_KEY] = parse_supported_api_version(text)
    response = await handler(convert_request_to_latest_api(name, request))
    if name in RESPONSE_RULES and isinstance(response, web.Response) and response.status == 200 and response.body:
        response.body = msgspec.json.encode(
            adapt_response_to_api_version(name, request, msgspec.json.decode(response.text or ""))
        )
    return response


def adapt_response_to_api_version(name: str, request: web.Request, response: Any) -> Any:
    """Adapt a response of the endpoint `name` to the client's version, in place."""
    for rule in RESPONSE_RULES[name]:
        rule.apply(response, *response_api_version_range(request))
    return response


def _add_default_filter(query: Query, name: str, value: str) -> None:
    try:
        filters = msgspec.json.decode(query.get("filters") or "{}", type=dict[str, Any])
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid filters {query['filters']!r}: {error}") from None
    query["filters"] = msgspec.json.encode({name: [value]} | filters).decode()


def _include_named_volumes(query: Query) -> None:
    """Prune named volumes too, as older versions did."""
    _add_default_filter(query, "all", "true")


def _convert_legacy_filter(query: Query) -> None:
    if pattern := query.get("filter"):
        _add_default_filter(query, "reference", pattern)


def _attach_all_streams(query: Query) -> None:
    """Attach all streams, as older versions did for WebSockets."""
    query.update({"stdin": "1", "stdout": "1", "stderr": "1"})


def _drop_wait_condition(query: Query) -> None:
    """Drop the wait condition, which older versions ignored."""
    query.popall("condition", None)


_QUERY_UPGRADES: dict[str, tuple[ApiVersion, Callable[[Query], None]]] = {
    "GET /containers/{id}/attach/ws": ((1, 42), _attach_all_streams),
    "GET /images/json": ((1, 41), _convert_legacy_filter),
    "POST /containers/{id}/wait": ((1, 30), _drop_wait_condition),
    "POST /volumes/prune": ((1, 42), _include_named_volumes),
}


def convert_request_to_latest_api(name: str, request: web.Request) -> web.Request:
    """Return the request with its query converted to the newest version's form. Raises InvalidArgument."""
    until, change = _QUERY_UPGRADES.get(name, ((0, 0), None))
    if change is None or api_version_of_request(request) >= until:
        return request
    query = MultiDict(request.query)
    change(query)
    return request.clone(rel_url=request.rel_url.with_query(query))
