"""Serves the endpoints that pull and delete blobs. Uploads are in worker/images/registry/upload_endpoints.py."""

from __future__ import annotations

from aiohttp import web

from common.protocol.registry_api import Blob
from worker.images.registry import names
from worker.images.registry.blob_response import send_blob_file, send_downloading_blob
from worker.images.registry.content import RegistryContentStore
from worker.images.registry.errors import RegistryError, missing_content_error
from worker.images.registry.metadata import RegistryMetadataClient
from worker.images.registry.pull_through import PullThroughCache

_STREAMING_THRESHOLD = 1 << 20  # bytes; smaller blobs are fetched fully before sending


class RegistryBlobEndpoints:
    def __init__(
        self, metadata: RegistryMetadataClient, content: RegistryContentStore, caches: PullThroughCache
    ) -> None:
        self._metadata = metadata
        self._content = content
        self._caches = caches

    def routes(self) -> list[web.RouteDef]:
        path = "/v2/{name:.+}/blobs/{digest}"
        return [web.get(path, self.get), web.delete(path, self.remove)]

    async def get(self, request: web.Request) -> web.StreamResponse:
        """Serve GET and HEAD."""
        repository, digest = _repository_and_digest(request)
        blob = await self._find(repository, digest)
        headers = {"Content-Type": "application/octet-stream", "Docker-Content-Digest": digest}
        if request.method == "HEAD" and blob.content_digest not in self._content:
            return _head_response(blob, headers)
        with self._caches.keep_in_use(repository, digest):
            return await self._send(request, repository, blob, headers)

    async def _send(
        self, request: web.Request, repository: str, blob: Blob, headers: dict[str, str]
    ) -> web.StreamResponse:
        cached = self._caches.find(repository)
        upstream = self._caches.blob_upstream(cached) if cached else None
        if blob.size > _STREAMING_THRESHOLD and blob.content_digest not in self._content:
            async with self._content.stream_download(blob.content_digest, blob.size, upstream) as download:
                return await send_downloading_blob(request, download, blob.size, blob.digest, headers)
        async with self._content.local_file(blob.content_digest, blob.size, upstream) as path:
            return await send_blob_file(request, path, blob.digest, headers)

    async def _find(self, repository: str, digest: str) -> Blob:
        result = await self._metadata.find_blob(repository, digest)
        if result.blob is None:
            raise missing_content_error("blob", repository, digest, repository_exists=result.repository_exists)
        return result.blob

    async def remove(self, request: web.Request) -> web.Response:
        repository, digest = _repository_and_digest(request)
        result = await self._metadata.delete(repository, digest, blob=True)
        if result.referenced_by:
            raise RegistryError(
                "UNSUPPORTED",
                f"blob {digest} is referenced by manifests in {repository}; delete them first: {', '.join(result.referenced_by[:5])}",
            )
        if not result.done:
            raise missing_content_error("blob", repository, digest, repository_exists=result.repository_exists)
        return web.Response(status=202)


def _repository_and_digest(request: web.Request) -> tuple[str, str]:
    return names.requested_repository(request), names.validate_digest(request.match_info["digest"])


def _head_response(blob: Blob, headers: dict[str, str]) -> web.Response:
    extra = {"ETag": f'"{blob.digest}"', "Accept-Ranges": "bytes", "Content-Length": str(blob.size)}
    return web.Response(headers={**headers, **extra})
