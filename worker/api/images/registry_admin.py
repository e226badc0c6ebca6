"""Serves the cluster registry's admin endpoints for `shoal registry`: usage, tags, deletion, garbage collection and configuration."""

from __future__ import annotations

from aiohttp import web

from common.api import http
from common.api.response_values import struct_json
from common.errors import InvalidArgument, NotFound
from common.protocol import registry_api
from common.responses.registry import ManifestJson, RegistryTagJson
from worker.images.registry.metadata import RegistryMetadataClient

_PATH = "/shoal/v1/registry"


class _RegistryAdminEndpoints:
    def __init__(self, metadata: RegistryMetadataClient) -> None:
        self._metadata = metadata

    async def repositories(self, _: web.Request) -> web.Response:
        """`GET /shoal/v1/registry/usage`: Reports the built-in registry's disk usage."""
        return http.json_response(await self._metadata.usage())

    async def tags(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/registry/tags?repository=NAME`: Lists a repository's tags."""
        repository = request.query.get("repository", "")
        if not repository:
            raise InvalidArgument("missing required parameter 'repository'")
        listing = await self._metadata.list_tags_or_repositories(
            registry_api.RegistryListRequest(repository=repository)
        )
        if not listing.repository_exists:
            raise _repository_not_found(repository)
        rows: list[RegistryTagJson] = []
        for tag in listing.names:
            manifest = (await self._metadata.find_manifest(repository, tag)).manifest
            if manifest is not None:
                rows.append({"tag": tag, **struct_json(manifest, ManifestJson)})
        return http.json_response(rows)

    async def remove(self, request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/registry/manifests?repository=NAME&reference=TAG`: Removes a tag. With a digest as the `reference`,
        it removes the manifest and all its tags.
        """
        repository, reference = request.query.get("repository", ""), request.query.get("reference", "")
        if not (repository and reference):
            raise InvalidArgument("parameters 'repository' and 'reference' are required")
        result = await self._metadata.delete(repository, reference)
        if not result.repository_exists:
            raise _repository_not_found(repository)
        if not result.done:
            raise NotFound(f"manifest {reference} not found in repository {repository}", ("manifest", reference))
        return http.empty_response()

    async def collect(self, request: web.Request) -> web.Response:
        return http.json_response(
            await self._metadata.collect_garbage(await http.read_json(request, registry_api.CollectGarbage))
        )

    async def configure(self, request: web.Request) -> web.Response:
        await self._metadata.configure(await http.read_json(request, registry_api.RegistryConfigRequest))
        return http.empty_response()


def _repository_not_found(repository: str) -> NotFound:
    return NotFound(f"repository {repository} not found in the cluster registry", ("repository", repository))


def routes(metadata: RegistryMetadataClient) -> list[web.RouteDef]:
    endpoints = _RegistryAdminEndpoints(metadata)
    return [
        web.get(f"{_PATH}/usage", endpoints.repositories),
        web.get(f"{_PATH}/tags", endpoints.tags),
        web.delete(f"{_PATH}/manifests", endpoints.remove),
        web.post(f"{_PATH}/collect", endpoints.collect),
        web.post(f"{_PATH}/configure", endpoints.configure),
    ]
