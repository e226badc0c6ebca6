"""Serves the blob upload endpoints: monolithic uploads, chunked uploads and cross-repository mounts."""

from __future__ import annotations

import asyncio
import re

from aiohttp import web

from common.errors import NoSpace
from common.protocol.registry_api import Blob
from worker.images.registry import names
from worker.images.registry.content import RegistryContentStore
from worker.images.registry.errors import RegistryError
from worker.images.registry.local_accounts import DECLINES_MOUNT_KEY
from worker.images.registry.metadata import RegistryMetadataClient
from worker.images.registry.pull_through import PullThroughCache
from worker.images.registry.uploads import BlobUpload, BlobUploadStore

_CONTENT_RANGE = re.compile(r"([0-9]+)-([0-9]+)")


class BlobUploadEndpoints:
    def __init__(
        self,
        metadata: RegistryMetadataClient,
        content: RegistryContentStore,
        uploads: BlobUploadStore,
        caches: PullThroughCache,
    ) -> None:
        self._metadata = metadata
        self._content = content
        self._uploads = uploads
        self._caches = caches

    def routes(self) -> list[web.RouteDef]:
        """Return the routes. Register them before the blob routes, whose patterns also match these paths."""
        upload = "/v2/{name:.+}/blobs/uploads/{id}"
        return [
            web.post("/v2/{name:.+}/blobs/uploads/", self.start_upload),
            web.post("/v2/{name:.+}/blobs/uploads", self.start_upload),
            web.get(upload, self.status, allow_head=False),
            web.patch(upload, self.append),
            web.put(upload, self.finish),
            web.delete(upload, self.cancel),
        ]

    def _writable_repository(self, request: web.Request) -> str:
        """Return the request's repository. Raises RegistryError if it is a pull-through cache."""
        repository = names.validate_repository_name(request.match_info["name"])
        if self._caches.find(repository) is not None:
            raise RegistryError(
                "DENIED", f"repository {repository} is a read-only pull-through cache: push to the upstream registry"
            )
        return repository

    async def start_upload(self, request: web.Request) -> web.Response:
        repository = self._writable_repository(request)
        mount = request.query.get("mount")
        if mount and not request.get(DECLINES_MOUNT_KEY):
            source = request.query.get("from", "")
            blob = await self._metadata.mount_blob(
                repository, names.validate_digest(mount), source and names.validate_repository_name(source)
            )
            if blob is not None:
                return _created_response(repository, blob.digest)
        digest = request.query.get("digest", "")
        if not digest:
            return _upload_status_response(await asyncio.to_thread(self._uploads.create, repository))
        names.validate_digest(digest)
        upload = await asyncio.to_thread(self._uploads.create, repository)
        async with upload.lock_for_request():
            try:
                await upload.append(request.content.iter_any(), request.content_length)
                return await self._commit(upload, digest)
            finally:
                await self._uploads.delete(upload)

    async def status(self, request: web.Request) -> web.Response:
        upload = self._find_upload(request)
        async with upload.lock_for_request():
            return _upload_status_response(upload, 204)

    async def append(self, request: web.Request) -> web.Response:
        upload = self._find_upload(request)
        async with upload.lock_for_request():
            await self._append(request, upload)
        return _upload_status_response(upload)

    async def finish(self, request: web.Request) -> web.Response:
        upload = self._find_upload(request)
        digest = names.validate_digest(request.query.get("digest", ""))
        async with upload.lock_for_request():
            if request.body_exists:
                await self._append(request, upload)
            return await self._commit(upload, digest)

    async def cancel(self, request: web.Request) -> web.Response:
        upload = self._find_upload(request)
        async with upload.lock_for_request():
            await self._uploads.delete(upload)
        return web.Response(status=204)

    def _find_upload(self, request: web.Request) -> BlobUpload:
        return self._uploads.find(names.validate_repository_name(request.match_info["name"]), request.match_info["id"])

    async def _append(self, request: web.Request, upload: BlobUpload) -> None:
        limit = request.content_length
        if text := request.headers.get("Content-Range"):
            limit = _check_range(text, request, upload)
        try:
            await upload.append(request.content.iter_any(), limit)
        except NoSpace:
            await self._uploads.delete(upload)
            raise

    async def _commit(self, upload: BlobUpload, digest: str) -> web.Response:
        """Verify the completed upload and store it as a blob. A digest mismatch also deletes the upload."""
        try:
            if (actual := await upload.digest(digest.partition(":")[0])) != digest:
                raise RegistryError(
                    "DIGEST_INVALID",
                    f"digest mismatch: expected {digest}, got {actual} for the {upload.size} bytes received",
                )
            blob = Blob(digest=digest, size=upload.size, content=await upload.digest())
            await self._content.move_in_file(upload.data_path, blob.content_digest)
        finally:
            await self._uploads.delete(upload)
        await self._metadata.put_blob(upload.repository, blob)
        return _created_response(upload.repository, digest)


def _check_range(text: str, request: web.Request, upload: BlobUpload) -> int:
    """Return the length of a Content-Range. Raises RegistryError if it does not continue at the upload's current size."""
    match = _CONTENT_RANGE.fullmatch(text)
    if match is None:
        raise RegistryError(
            "BLOB_UPLOAD_INVALID", f"invalid Content-Range {text!r}: expected START-END, such as 0-1023"
        )
    first, last = int(match[1]), int(match[2])
    if first != upload.size:
        raise RegistryError(
            "BLOB_UPLOAD_INVALID",
            f"out-of-order chunk: it starts at byte {first}, but {upload.size} bytes have been received",
            status=416,
            headers=_upload_headers(upload),
        )
    if last < first or request.content_length not in (None, last - first + 1):
        raise RegistryError(
            "SIZE_INVALID", f"Content-Range {text} does not match Content-Length {request.content_length}"
        )
    return last - first + 1


def _upload_headers(upload: BlobUpload) -> dict[str, str]:
    return {
        "Location": f"/v2/{upload.repository}/blobs/uploads/{upload.id}",
        "Range": f"0-{max(upload.size - 1, 0)}",
        "Docker-Upload-UUID": upload.id,
    }


def _upload_status_response(upload: BlobUpload, status: int = 202) -> web.Response:
    return web.Response(status=status, headers=_upload_headers(upload))


def _created_response(repository: str, digest: str) -> web.Response:
    headers = {"Location": f"/v2/{repository}/blobs/{digest}", "Docker-Content-Digest": digest}
    return web.Response(status=201, headers=headers)
