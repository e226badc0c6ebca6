"""Serves the endpoints that contact registries: pull, push, search and /distribution."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any

import msgspec
from aiohttp import web

from common.api import http
from common.api.filters import QueryFilters
from common.api.parse import parse_json
from common.errors import InvalidArgument, NotFound, ShoalError
from common.protocol.registry_credentials_api import REGISTRY_CREDENTIALS_PATH
from common.text.image_reference import ImageReference, parse_reference
from worker.api.access.deploy_images import DeployRoleImageAccess
from worker.images.catalog import StoredImage
from worker.images.distribution.credentials import AUTH_HEADER, credentials_from_headers, try_credentials
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.platforms import Platform, matches_any_platform, platform_of
from worker.images.distribution.search import SEARCH_FILTERS
from worker.images.layout import translate_disk_full
from worker.membership.manager_api import LocalManagerClient


def routes(
    distribution: RegistryOperations, manager: LocalManagerClient, access: DeployRoleImageAccess
) -> list[web.RouteDef]:
    """Return the routes. Register them before the image routes, whose patterns match almost anything."""
    endpoints = _DistributionEndpoints(distribution, manager, access)
    return [
        web.get("/images/search", endpoints.search),
        web.post("/images/{name:.+}/push", endpoints.push),
        web.get("/distribution/{name:.+}/json", endpoints.describe),
    ]


@dataclass(frozen=True)
class _DistributionEndpoints:
    distribution: RegistryOperations
    manager: LocalManagerClient
    access: DeployRoleImageAccess

    async def push(self, request: web.Request) -> web.StreamResponse:
        """Push one tag, or all tags of the repository if none is given.

        Shoal's `source` parameter names a local image to push under that tag.
        """

        reference = _parse_name_and_tag(request.match_info["name"], request.query.get("tag", ""))
        await self.access.check_image_name(str(reference))
        source = request.query.get("source", "")
        if source:
            await self.access.check_image_name(source)
            if reference.digest:
                raise InvalidArgument(f"cannot push to the digest reference {reference}: specify a tag")
            await self.access.check_new_name(source, str(reference))

        credentials = credentials_from_headers(request.headers, reference.domain)
        platform = next(iter(requested_platforms(request)), None)
        collectible = http.query_bool(request, "collectible")
        messages = self.distribution.push(reference, credentials, platform, collectible=collectible, source=source)
        return await stream_json_messages(request, messages)

    async def describe(self, request: web.Request) -> web.Response:
        """Describe an image for a service. Try the client's credentials first, then the cluster's if this node is a manager."""

        reference = parse_reference(request.match_info["name"])
        stored = (await self.manager.get(REGISTRY_CREDENTIALS_PATH, {})).get(reference.domain, "")
        candidates = [
            credentials_from_headers(headers, reference.domain) for headers in (request.headers, {AUTH_HEADER: stored})
        ]
        return http.json_response(
            await try_credentials(candidates, lambda credentials: self.distribution.describe(reference, credentials))
        )

    async def search(self, request: web.Request) -> web.Response:

        term = request.query.get("term", "")
        if not term:
            raise InvalidArgument("missing required parameter 'term'")
        filters = QueryFilters.parse(request.query.get("filters"), SEARCH_FILTERS)
        credentials = credentials_from_headers(request.headers, term.split("/")[0] if "/" in term else "docker.io")
        limit = http.query_int(request, "limit") or 0
        return http.json_response(await self.distribution.search(term, credentials, filters, limit))


async def pull_image(distribution: RegistryOperations, request: web.Request) -> web.StreamResponse:
    """Serve POST /images/create?fromImage=…. Without a tag or digest, pull all tags of the repository."""

    reference = _parse_name_and_tag(request.query["fromImage"], request.query.get("tag", ""))
    credentials = credentials_from_headers(request.headers, reference.domain)
    platform = request.query.get("platform", "")
    all_tags = not (reference.tag or reference.digest)
    return await stream_json_messages(
        request, distribution.pull(reference, credentials, platform=platform, all_tags=all_tags)
    )


def _parse_name_and_tag(name: str, tag: str) -> ImageReference:
    """Combine a name with `tag`, which may also be a digest."""
    reference = parse_reference(name)
    if not tag:
        return reference
    if ":" in tag:
        return parse_reference(f"{reference}@{tag}")._replace(tag="")
    return parse_reference(f"{reference._replace(tag='', digest='')}:{tag}")


async def stream_json_messages(
    request: web.Request,
    messages: AsyncGenerator[dict[str, Any], None],
    detail: Callable[[ShoalError], dict[str, Any]] | None = None,
) -> web.StreamResponse:
    """Stream messages as JSON lines. Failures are HTTP errors before the first line, and JSON messages after it."""
    async with aclosing(messages):
        async with http.interrupt_on_disconnect(request):
            first = await anext(messages, None)
        lines = (json_line(**message) async for message in messages)
        return await http.stream_response(
            request,
            stream_with_json_error(json_line(**first) if first else b"", lines, detail or _error_detail),
            must_complete=True,
        )


def json_line(**fields: object) -> bytes:
    return msgspec.json.encode(fields) + b"\r\n"


def _error_detail(error: ShoalError) -> dict[str, Any]:
    return {"message": error.message}


async def stream_with_json_error(
    first: bytes, rest: AsyncIterator[bytes], detail: Callable[[ShoalError], dict[str, Any]] = _error_detail
) -> AsyncGenerator[bytes, None]:
    """Yield `first` and then `rest`, turning an error into a final JSON line because the headers are already sent."""
    if first:
        yield first
    try:
        with translate_disk_full("the image"):
            async for text in rest:
                yield text
    except ShoalError as error:
        yield json_line(errorDetail=detail(error), error=error.message)


def requested_platforms(request: web.Request, name: str = "platform") -> list[Platform]:
    """Parse the query parameter `name` as OCI platforms in JSON. Raises InvalidArgument."""
    return [parse_json(text, Platform) for text in request.query.getall(name, []) if text]


def check_platform(name: str, stored: StoredImage, platforms: Sequence[Platform]) -> None:
    """Raise NotFound if platforms were requested and the image matches none. Each stored image has a single platform."""
    if platforms and not matches_any_platform(stored.config, platforms):
        actual, names = platform_of(stored.config), ", ".join(map(str, platforms))
        raise NotFound(
            f"image with reference {name} was found but its platform ({actual}) does not match the specified platform ({names})",
            ("image", stored.id),
        )
