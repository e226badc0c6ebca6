"""Fetches the content of one pull from other cluster nodes or from the registry. Only the registry can authorize access."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Any, Protocol

import aiohttp
import msgspec

from common.errors import InvalidArgument, NotFound, Unavailable
from common.text.image_reference import ImageReference
from worker.images.components import ImageStoreComponents
from worker.images.config import INDEX_TYPE, MANIFEST_TYPE, Descriptor
from worker.images.distribution.credentials import RegistryCredentials
from worker.images.distribution.repository import (
    FetchedManifest,
    RegistryRepositoryClient,
    RegistryRetryState,
    open_registry_repository,
)
from worker.images.distribution.transport import RegistryTransport
from worker.images.p2p.body import BatchedBodyReader
from worker.images.p2p.partial_blob import BlobStream
from worker.images.p2p.sharing import PeerBlobSharing
from worker.images.p2p.source import BlobRequest, BlobUpstream, ClusterBlobSource
from worker.images.pins import GcPinSet


class ClusterRegistry(Protocol):
    """Gives direct access to the cluster registry that this node serves.

    Pulls read its blobs directly. Over HTTP they would deadlock: the registry would wait for the download that the pull itself has
    started.
    """

    def serves_domain(self, domain: str) -> bool: ...

    def blob_upstream(self, repository: str) -> BlobUpstream:
        """Return the source to use for a repository's blob if no node has the blob in its shared cache."""

    async def add_local_blob(self, repository: str, digest: str, size: int) -> bool:
        """Add a locally stored blob to a repository without uploading it. Return False if it must be uploaded instead."""

    async def has_blob(self, digest: str) -> bool:
        """Return whether any repository of the cluster registry holds this digest. Raises Unavailable."""


class ImagePullSource:
    """Supplies the manifests and blobs of one pull. Use it inside `open()`.

    `authorized` is set once the registry has served the manifest to this pull, which permits fetching its private blobs from
    other nodes.
    """

    def __init__(
        self,
        sharing: PeerBlobSharing,
        transport: RegistryTransport,
        reference: ImageReference,
        credentials: RegistryCredentials,
        components: ImageStoreComponents,
        cluster_registry: ClusterRegistry | None = None,
    ) -> None:
        self.reference = reference
        self.authorized = False
        self._private = False  # a private manifest came from this node or a peer
        self._sharing = sharing
        self._transport = transport
        self._credentials = credentials
        self._components = components
        self._cluster_registry = cluster_registry
        self._serving_registry = (
            cluster_registry
            if cluster_registry is not None and cluster_registry.serves_domain(reference.domain)
            else None
        )
        self._stack = AsyncExitStack()
        self._open_lock = asyncio.Lock()
        self._repository: RegistryRepositoryClient | None = None

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        async with self._stack, self._sharing.peers.keep_open():
            yield

    async def repository(self) -> RegistryRepositoryClient:
        """Return the repository client. Raises the same errors as open_registry_repository.

        The client is opened on first use, so a pull served entirely by the cluster never contacts the registry.
        """
        async with self._open_lock:
            if self._repository is None:
                opened = open_registry_repository(self._transport, self.reference, self._credentials)
                self._repository = await self._stack.enter_async_context(opened)
            return self._repository

    @property
    def is_public(self) -> bool:
        """Return whether the content needs no credentials. Until the registry is contacted, peers supply only public content."""
        return not self._private and (self._repository is None or self._repository.is_anonymous)

    async def is_in_cluster_registry(self, digest: str) -> bool:
        """Return whether the cluster registry holds this digest, possibly for another stack. Raises Unavailable."""
        return self._cluster_registry is not None and await self._cluster_registry.has_blob(digest)

    def blob_source(self, digest: str) -> ClusterBlobSource:
        request = BlobRequest(digest, authorized=self.authorized, public=self.is_public)
        return self._sharing.blob_source(request, self._upstream())

    async def fetch_blob(self, pins: GcPinSet, descriptor: Descriptor) -> bytes:
        """Fetch a small blob into the store and return its content."""
        request = BlobRequest(descriptor.digest, authorized=self.authorized, public=self.is_public)
        path = await self._sharing.ensure_blob(pins, request, descriptor.size, self._upstream())
        return await asyncio.to_thread(path.read_bytes)

    def _upstream(self) -> BlobUpstream:
        return (
            _RegistryUpstream(self)
            if self._serving_registry is None
            else self._serving_registry.blob_upstream(self.reference.path)
        )

    async def fetch_manifest(self, pins: GcPinSet, name: str) -> FetchedManifest:
        """Fetch a manifest into the store by tag or digest. Only the registry may resolve a tag."""
        if ":" not in name and self._sharing.connected:
            repository = await self.repository()
            name = await repository.resolve_digest(name) or name
            self.authorized = True
        if ":" in name and (data := await self._manifest_from_cluster(pins, name)):
            return FetchedManifest(data, _media_type(data), name)
        manifest = await (await self.repository()).fetch_manifest(name)
        self.authorized = True
        await self._components.blobs.put(pins, manifest.data)
        return manifest

    async def _manifest_from_cluster(self, pins: GcPinSet, digest: str) -> bytes:
        """Return the manifest from this node or a peer, or b"" if none has it."""
        with suppress(NotFound, Unavailable):
            request = BlobRequest(digest, authorized=self.authorized, public=self.is_public, seed=False)
            path = await self._sharing.ensure_blob(pins, request)
            self._private = self._private or not self._components.blobs.is_public(digest)
            return await asyncio.to_thread(path.read_bytes)
        return b""


class _RegistryUpstream:
    """Implements `BlobUpstream` for one blob in a remote registry."""

    def __init__(self, origin: ImagePullSource) -> None:
        self._origin = origin
        self._attempts: RegistryRetryState | None = None

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        repository = await self._origin.repository()
        self._attempts = self._attempts or RegistryRetryState(repository.endpoint.host, reached=True)
        headers = {"Range": f"bytes={offset}-"} if offset else {}
        async with await repository.send("GET", f"{repository.base_url}/blobs/{digest}", headers=headers) as response:
            yield BlobStream(_response_offset(response, offset), BatchedBodyReader(response))

    async def handle_failure(self, error: Exception, *, progressed: bool) -> None:
        if self._attempts is None:
            raise error  # the repository could not be opened
        if progressed:
            self._attempts.record_progress()
        await self._attempts.wait_or_raise(error)


def _response_offset(response: aiohttp.ClientResponse, offset: int) -> int:
    """Return the blob offset at which the response body starts."""
    if response.status != 206:
        return 0
    text = response.headers.get("Content-Range", "").removeprefix("bytes ").partition("-")[0]
    return int(text) if text.isdecimal() else offset


def _media_type(data: bytes) -> str:
    """Return the manifest's declared media type, or infer it if the field is missing."""
    try:
        raw = msgspec.json.decode(data, type=dict[str, Any])
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"another node sent an invalid manifest: {error}") from None
    return str(raw.get("mediaType") or (INDEX_TYPE if "manifests" in raw else MANIFEST_TYPE))
