"""Downloads a manifest through the cluster's blob sharing, because registries count each manifest GET toward their pull limits."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import msgspec

from common.errors import InvalidArgument, ShoalError
from worker.images.config import INDEX_TYPE, MANIFEST_TYPE
from worker.images.distribution.repository import FetchedManifest
from worker.images.p2p.partial_blob import BlobStream
from worker.images.p2p.source import BlobUpstream

_Download = Callable[[str], Awaitable[FetchedManifest]]


async def fetch_shared_manifest(
    digest: str, size: int, read_blob: Callable[[BlobUpstream], Awaitable[bytes]], download: _Download
) -> FetchedManifest:
    """Return the manifest from `read_blob`, which calls `download` on only one node of the cluster."""
    upstream = _ManifestUpstream(download, size)
    try:
        data = await read_blob(upstream)
    except ShoalError:
        if upstream.manifest is None:
            raise
        return upstream.manifest  # verified, although it could not be shared
    return upstream.manifest or FetchedManifest(data, read_media_type(data), digest)


def read_media_type(data: bytes) -> str:
    """Return the manifest's declared media type, or infer it if the field is missing."""
    try:
        raw = msgspec.json.decode(data, type=dict[str, Any])
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"another node sent an invalid manifest: {error}") from None
    return str(raw.get("mediaType") or (INDEX_TYPE if "manifests" in raw else MANIFEST_TYPE))


class _ManifestUpstream:
    """Implements `BlobUpstream` for one manifest."""

    def __init__(self, download: _Download, size: int) -> None:
        self._download = download
        self._size = size
        self.manifest: FetchedManifest | None = None

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        self.manifest = await self._download(digest)
        if len(self.manifest.data) != self._size:
            raise InvalidArgument(f"manifest {digest} does not have the announced size of {self._size} bytes")
        yield BlobStream(0, _single_chunk(self.manifest.data))

    async def handle_failure(self, error: Exception, *, progressed: bool) -> None:
        raise error  # the download has its own retries


async def _single_chunk(data: bytes) -> AsyncIterator[bytes]:
    yield data
