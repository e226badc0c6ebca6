"""Serves the endpoints that pull, push and delete manifests."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from aiohttp import web

from common.aio.backoff import Backoff
from common.api import http
from common.model.registry import MAX_MANIFEST
from common.protocol.registry_api import COLLECTIBLE_HEADER, Manifest, PutManifest
from worker.images.config import digest_of
from worker.images.registry import manifest_parser, names
from worker.images.registry.blob_response import is_not_modified
from worker.images.registry.content import RegistryContentStore
from worker.images.registry.errors import RegistryError, missing_content_error
from worker.images.registry.metadata import RegistryMetadataClient
from worker.images.registry.pull_through import PullThroughCache

REPLICATION_TIMEOUT = 10.0  # seconds that a push waits for replicas on other nodes


class RegistryManifestEndpoints:
    def __init__(
        self, metadata: RegistryMetadataClient, content: RegistryContentStore, caches: PullThroughCache
    ) -> None:
        self._metadata = metadata
        self._caches = caches
        self._content = content

    def routes(self) -> list[web.RouteDef]:
        path = "/v2/{name:.+}/manifests/{reference}"
        return [web.get(path, self.get), web.put(path, self.put), web.delete(path, self.remove)]

    async def get(self, request: web.Request) -> web.Response:
        """Serve GET and HEAD."""
        repository, reference = _repository_and_reference(request)
        result = await self._metadata.find_manifest(repository, reference)
        cached, manifest = self._caches.find(repository), result.manifest
        if cached is not None:
            manifest = await self._caches.get_manifest(cached, reference, manifest)
        if manifest is None:
            raise missing_content_error("manifest", repository, reference, repository_exists=result.repository_exists)
        return await self._manifest_response(request, manifest)

    async def _manifest_response(self, request: web.Request, manifest: Manifest) -> web.Response:
        headers = {"Docker-Content-Digest": manifest.digest, "ETag": f'"{manifest.digest}"'}
        if is_not_modified(request, manifest.digest):
            return web.Response(status=304, headers=headers)
        headers["Content-Type"] = manifest.media_type
        if request.method == "HEAD":
            return web.Response(headers={**headers, "Content-Length": str(manifest.size)})
        return web.Response(body=await self._content.read(manifest.content_digest, manifest.size), headers=headers)

    async def put(self, request: web.Request) -> web.Response:
        repository, reference = _repository_and_reference(request)
        if self._caches.find(repository) is not None:
            raise RegistryError(
                "DENIED", f"repository {repository} is a read-only pull-through cache: push to the upstream registry"
            )
        data = await http.read_large_body(request, MAX_MANIFEST)
        info = manifest_parser.parse_manifest_info(data, request.headers.get("Content-Type", ""))
        by_digest = names.is_digest(reference)
        tags = _requested_tags(request) if by_digest else [reference]
        content = digest_of(data)
        digest = names.digest_with_same_algorithm(reference, data) if by_digest else content
        if by_digest and digest != reference:
            raise RegistryError("DIGEST_INVALID", f"manifest digest mismatch: expected {reference}, got {digest}")
        await self._content.put(content, data)
        missing = await self._metadata.put_manifest(
            PutManifest(
                node_id=self._metadata.node_id,
                repository=repository,
                tags=tags,
                manifest=Manifest(
                    digest=digest,
                    content=content,
                    size=len(data),
                    media_type=info.media_type,
                    artifact_type=info.artifact_type,
                ),
                blobs=info.blobs,
                children=info.children,
                subject=info.subject,
                collectible=COLLECTIBLE_HEADER in request.headers,
            )
        )
        if missing:
            raise RegistryError(
                "MANIFEST_BLOB_UNKNOWN",
                f"the manifest references blobs that do not exist in repository {repository}",
                *missing,
            )
        await self._wait_for_replication(
            [content, *(blob.digest for blob in info.blobs if names.is_sha256(blob.digest))]
        )
        return _created_response(repository, digest, info.subject, tags if by_digest else [])

    async def _wait_for_replication(self, digests: list[str]) -> None:
        """Wait, up to REPLICATION_TIMEOUT, until the blobs would survive the loss of this node."""
        backoff = Backoff(0.02, 0.5, 1.5)
        with suppress(TimeoutError):
            async with asyncio.timeout(REPLICATION_TIMEOUT):
                while digests := [*await self._metadata.under_replicated(digests)]:  # noqa: ASYNC110 (managers send no event for this)
                    await asyncio.sleep(backoff.next_delay())

    async def remove(self, request: web.Request) -> web.Response:
        repository, reference = _repository_and_reference(request)
        result = await self._metadata.delete(repository, reference)
        if not result.done:
            raise missing_content_error("manifest", repository, reference, repository_exists=result.repository_exists)
        return web.Response(status=202)


def _requested_tags(request: web.Request) -> list[str]:
    return [*dict.fromkeys(map(names.validate_tag, request.query.getall("tag", [])))]


def _created_response(repository: str, digest: str, subject: str, tags: list[str]) -> web.Response:
    headers = {"Location": f"/v2/{repository}/manifests/{digest}", "Docker-Content-Digest": digest}
    if subject:
        headers["OCI-Subject"] = subject
    if tags:
        headers["OCI-Tag"] = ", ".join(tags)
    return web.Response(status=201, headers=headers)


def _repository_and_reference(request: web.Request) -> tuple[str, str]:
    return names.requested_repository(request), names.validate_reference(request.match_info["reference"])
