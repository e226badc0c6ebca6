"""Serves the endpoints that list tags, repositories and referrers."""

from __future__ import annotations

import asyncio
from typing import Any
from urllib.parse import urlencode

from aiohttp import web

from common.api import http
from common.protocol.registry_api import FindReferrers, Manifest, RegistryListRequest, RegistryNameList
from worker.images.config import INDEX_TYPE
from worker.images.registry import manifest_parser, names
from worker.images.registry.content import RegistryContentStore
from worker.images.registry.errors import RegistryError
from worker.images.registry.metadata import RegistryMetadataClient


class RegistryListingEndpoints:
    def __init__(self, metadata: RegistryMetadataClient, content: RegistryContentStore) -> None:
        self._metadata = metadata
        self._content = content

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/v2/", self.version),
            web.get("/v2/_catalog", self.repositories),
            web.get("/v2/{name:.+}/tags/list", self.tags),
            web.get("/v2/{name:.+}/referrers/{digest}", self.referrers),
        ]

    async def version(self, _: web.Request) -> web.Response:
        return http.json_response({})

    async def repositories(self, request: web.Request) -> web.Response:
        page = await self._metadata.list_tags_or_repositories(_parse_page(request, ""))
        return _paginated_response(request, {"repositories": page.names}, page)

    async def tags(self, request: web.Request) -> web.Response:
        repository = names.validate_repository_name(request.match_info["name"])
        page = await self._metadata.list_tags_or_repositories(_parse_page(request, repository))
        if not page.repository_exists:
            raise RegistryError("NAME_UNKNOWN", f"repository {repository} not found")
        return _paginated_response(request, {"name": repository, "tags": page.names}, page)

    async def referrers(self, request: web.Request) -> web.Response:
        """List a manifest's referrers. Never responds with 404, which clients take to mean that the API is unsupported."""
        repository = names.validate_repository_name(request.match_info["name"])
        subject, kind = names.validate_digest(request.match_info["digest"]), request.query.get("artifactType", "")
        page = await self._metadata.find_referrers(
            FindReferrers(
                repository=repository, subject=subject, artifact_type=kind, last=request.query.get("last", "")
            )
        )
        entries = await asyncio.gather(*map(self._descriptor, page.manifests))
        response = http.json_response({"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": entries})
        response.content_type = INDEX_TYPE
        if kind:
            response.headers["OCI-Filters-Applied"] = "artifactType"
        if page.more:
            query = {"last": page.manifests[-1].digest} | ({"artifactType": kind} if kind else {})
            response.headers["Link"] = _next_link(request, query)
        return response

    async def _descriptor(self, manifest: Manifest) -> dict[str, Any]:
        data = await self._content.read(manifest.content_digest, manifest.size)
        fields: dict[str, Any] = {"mediaType": manifest.media_type, "digest": manifest.digest, "size": manifest.size}
        if manifest.artifact_type:
            fields["artifactType"] = manifest.artifact_type
        if annotations := manifest_parser.parse_manifest_info(data, manifest.media_type).annotations:
            fields["annotations"] = annotations
        return fields


def _parse_page(request: web.Request, repository: str) -> RegistryListRequest:
    text = request.query.get("n")
    if text is not None and not text.isdecimal():
        raise RegistryError(
            "UNSUPPORTED", f"invalid value {text!r} for parameter 'n': expected a non-negative integer", status=400
        )
    return RegistryListRequest(
        repository=repository, last=request.query.get("last", ""), limit=None if text is None else int(text)
    )


def _paginated_response(request: web.Request, body: dict[str, Any], page: RegistryNameList) -> web.Response:
    response = http.json_response(body)
    if page.more:
        response.headers["Link"] = _next_link(request, {"n": request.query["n"], "last": page.names[-1]})
    return response


def _next_link(request: web.Request, query: dict[str, str]) -> str:
    return f'<{request.path}?{urlencode(query)}>; rel="next"'
