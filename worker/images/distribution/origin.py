"""Fetches the content of one pull from other cluster nodes or from the registry.

The registry authorizes access to private content. If it fails or refuses, so does the managers' record of its earlier response.
A confined user may control that registry, so such a pull also reuses only content that came from the same repository.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Protocol

import aiohttp

from common.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from common.text.image_reference import ImageReference
from worker.host.registry_errors import RegistryError
from worker.images.components import ImageStoreComponents
from worker.images.config import Descriptor
from worker.images.distribution.confined import is_caller_confined
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials
from worker.images.distribution.repository import (
    FetchedManifest,
    ManifestHead,
    RegistryRepositoryClient,
    RegistryRetryState,
    is_registry_outage,
    is_sha256_digest,
    open_registry_repository,
)
from worker.images.distribution.shared_manifest import fetch_shared_manifest, read_media_type
from worker.images.distribution.transport import RegistryTransport
from worker.images.layers import Layer
from worker.images.p2p.body import BatchedBodyReader
from worker.images.p2p.partial_blob import BlobStream
from worker.images.p2p.sharing import PeerBlobSharing
from worker.images.p2p.source import BlobRequest, BlobUpstream, ClusterBlobSource
from worker.images.pins import GcPinSet

OUTAGE_TIMEOUT = 5.0  # seconds to wait for a registry if the pull can continue without it


class ClusterRegistry(Protocol):
    """Gives direct access to the cluster registry that this node serves.

    Pulls read its blobs directly. Over HTTP they would deadlock: the registry would wait for the download that the pull itself has
    started.
    """

    def serves_domain(self, domain: str) -> bool: ...

    def blob_upstream(self, repository: str) -> BlobUpstream:
        """Return the source to use for a repository's blob if no node has the blob in its shared cache."""

    def keep_in_use(self, repository: str, digest: str) -> AbstractContextManager[None]:
        """Protect an image of the pull-through cache from eviction during the block."""

    async def add_local_blob(self, repository: str, digest: str, size: int) -> bool:
        """Add a locally stored blob to a repository without uploading it. Return False if it must be uploaded instead."""

    async def has_blob(self, digest: str) -> bool:
        """Return whether any repository of the cluster registry holds this digest. Raises Unavailable."""

    async def has_repository_blob(self, repository: str, digest: str) -> bool:
        """Return whether this repository of the cluster registry holds the digest. Raises Unavailable."""


class ImagePullSource:
    """Supplies the manifests and blobs of one pull. Use it inside `open()`.

    `authorized` is set once the registry has confirmed the reference to this pull, which permits fetching its private blobs from
    other nodes. `accepted_digest` replaces a confirmation that fails. `caches_blobs` keeps the content for a later pull.
    """

    def __init__(
        self,
        sharing: PeerBlobSharing,
        transport: RegistryTransport,
        reference: ImageReference,
        credentials: RegistryCredentials,
        components: ImageStoreComponents,
        cluster_registry: ClusterRegistry | None = None,
        *,
        accepted_digest: str = "",
        caches_blobs: bool = False,
    ) -> None:
        self.reference = reference
        self.authorized = False
        self._private = False  # authorized by `accepted_digest`, which does not show whether credentials are needed
        self._confined = is_caller_confined()
        self._accepted_digest = accepted_digest
        self._caches_blobs = caches_blobs
        self._head: ManifestHead | None = None
        self._downloaded: FetchedManifest | None = None  # set if resolving the reference needed a GET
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

    @property
    def is_cluster_registry(self) -> bool:
        return self._serving_registry is not None

    def blob_source(self, digest: str) -> ClusterBlobSource:
        return self._sharing.blob_source(self.blob_request(digest), self._upstream())

    async def check_layers(self, layers: Sequence[Descriptor]) -> None:
        """Raise NotFound if a confined user's manifest in the cluster registry lists a layer that its repository lacks.

        The registry accepts such a manifest if the layer is marked as foreign.
        """
        if not self._confined or self._serving_registry is None:
            return
        for layer in layers:
            if not await self._serving_registry.has_repository_blob(self.reference.path, layer.digest):
                raise NotFound(f"layer {layer.digest} is not in repository {self.reference.name}: push the image again")

    def may_reuse_layer(self, layer: Layer, descriptor: Descriptor) -> bool:
        """Return whether an unpacked layer may replace the manifest's blob, although a config can claim any diff ID."""
        if self._confined and self._serving_registry is not None:
            is_verified = self._sharing.provenance.has_blob(self.reference.name, layer.digest)
            return is_verified or layer.digest == descriptor.digest
        return self._sharing.may_reuse(self.blob_request(layer.digest))

    async def verify_stored_blob(self, pins: GcPinSet, descriptor: Descriptor) -> None:
        """Prove that this pull may use a stored blob. The caller must hold the digest's download lock."""
        request = self.blob_request(descriptor.digest)
        await self._sharing.verify_stored_blob(pins, request, descriptor.size, self._upstream())

    async def fetch_blob(self, pins: GcPinSet, descriptor: Descriptor) -> bytes:
        """Fetch a small blob into the store and return its content."""
        return await self._read_blob(pins, descriptor.digest, descriptor.size, self._upstream())

    async def fetch_source_blob(self, pins: GcPinSet, descriptor: Descriptor) -> None:
        """Fetch a layer's blob that only other nodes need. A failure leaves no data behind.

        No extraction checks it against the image's config, so it must come from this repository, even for an admin.
        """
        request = replace(self.blob_request(descriptor.digest), confined=True)
        try:
            await self._sharing.ensure_blob(pins, request, descriptor.size, _OptionalUpstream(self))
        except (RegistryError, ShoalError, OSError):
            await self._sharing.discard_partial_download(descriptor.digest)
            raise

    async def _read_blob(self, pins: GcPinSet, digest: str, size: int | None, upstream: BlobUpstream | None) -> bytes:
        request = self.blob_request(digest, seed=upstream is not None)
        path = await self._sharing.ensure_blob(pins, request, size, upstream)
        return await asyncio.to_thread(path.read_bytes)

    def blob_request(self, digest: str, *, seed: bool = True) -> BlobRequest:
        return BlobRequest(
            digest,
            authorized=self.authorized,
            public=self.is_public,
            seed=seed,
            cached=self._caches_blobs,
            repository=self.reference.name if self._serving_registry is None else "",
            confined=self._confined,
        )

    def _upstream(self) -> BlobUpstream:
        return (
            _RegistryUpstream(self)
            if self._serving_registry is None
            else self._serving_registry.blob_upstream(self.reference.path)
        )

    async def resolve(self) -> ManifestHead:
        """Authorize this pull and return the manifest that its reference names. Raises RegistryError and Unavailable."""
        if self._head is None:
            self._head = await self._query_registry_or_record()
            self.authorized = True
        return self._head

    async def _query_registry_or_record(self) -> ManifestHead:
        if not self._accepted_digest:
            return await self._query_registry()

        try:
            async with asyncio.timeout(OUTAGE_TIMEOUT):
                return await self._query_registry()
        except (RegistryError, ShoalError, TimeoutError) as error:
            if isinstance(error, RegistryError) and error.is_denial and self._credentials != ANONYMOUS:
                raise  # `try_credentials` continues with other credentials, and ends with an anonymous attempt
        self._private = True
        return ManifestHead(self._accepted_digest)

    async def _query_registry(self) -> ManifestHead:
        name = self.reference.digest or self.reference.tag
        if head := await self._query_head(name):
            return head
        self._downloaded = await self._download_manifest(name)
        return ManifestHead(self._downloaded.digest)

    async def _query_head(self, name: str) -> ManifestHead | None:
        try:
            repository = await self.repository()
            return await repository.head_manifest(name)
        except RegistryError as error:
            if error.status >= 500 and not self._accepted_digest:
                return None  # only a GET returns the registry's explanation
            raise

    async def fetch_root_manifest(self, pins: GcPinSet) -> FetchedManifest:
        """Fetch the manifest or index that the reference names into the store."""
        manifest = await self._fetch_root_manifest(pins)
        if self._serving_registry is not None:
            self._stack.enter_context(self._serving_registry.keep_in_use(self.reference.path, manifest.digest))
        return manifest

    async def _fetch_root_manifest(self, pins: GcPinSet) -> FetchedManifest:
        digest = self.reference.digest
        if digest and not self.authorized:
            needs_check = digest in self._components.blobs or self._credentials != ANONYMOUS or self._confined
            if manifest := await self._manifest_from_cluster(pins, digest):
                if needs_check:
                    await self._check_public_digest(digest)
                return manifest
        return await self.fetch_manifest(pins, await self.resolve())

    async def _check_public_digest(self, digest: str) -> None:
        """Confirm that this repository has the digest, because a stored manifest may come from another one.

        An outage is tolerated, unless the user is confined and the cluster registry holds the manifest, possibly for another stack.
        """
        if self._confined and self._cluster_registry and await self._cluster_registry.has_blob(digest):
            await self.resolve()
            return
        try:
            async with asyncio.timeout(None if self._accepted_digest else OUTAGE_TIMEOUT):
                await self.resolve()
        except (RegistryError, Unavailable, TimeoutError) as error:
            if not is_registry_outage(error):
                raise

    async def fetch_manifest(self, pins: GcPinSet, head: ManifestHead) -> FetchedManifest:
        """Fetch the root manifest, or one that it lists, into the store."""
        if not is_sha256_digest(head.digest):
            raise InvalidArgument(f"manifest {head.digest!r} needs a sha256 digest")
        if not self.authorized and (public := await self._manifest_from_cluster(pins, head.digest)):
            return public

        await self.resolve()
        manifest = await self._fetch_authorized_manifest(pins, head)
        await self._components.blobs.put(pins, manifest.data)
        return manifest

    async def _fetch_authorized_manifest(self, pins: GcPinSet, head: ManifestHead) -> FetchedManifest:
        if self._downloaded and self._downloaded.digest == head.digest:
            return self._downloaded
        if head.is_shareable and self._serving_registry is None:  # the cluster registry shares its own downloads
            read_blob = partial(self._read_blob, pins, head.digest, head.size)
            return await fetch_shared_manifest(head.digest, head.size, read_blob, self._download_manifest)
        return await self._manifest_from_cluster(pins, head.digest) or await self._download_manifest(head.digest)

    async def _download_manifest(self, name: str) -> FetchedManifest:
        repository = await self.repository()
        manifest = await repository.fetch_manifest(name)
        self._sharing.provenance.record_download(self.reference.name, manifest.digest)
        return manifest

    async def _manifest_from_cluster(self, pins: GcPinSet, digest: str) -> FetchedManifest | None:
        """Return the manifest if this node or a peer has it, and this pull is allowed to read it."""
        if not self.authorized and self._credentials == ANONYMOUS:
            await self._sharing.refresh_public_flag(digest)
        with suppress(NotFound, Unavailable):
            data = await self._read_blob(pins, digest, None, None)
            return FetchedManifest(data, read_media_type(data), digest)
        return None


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


class _OptionalUpstream(_RegistryUpstream):
    """Gives up early on a blob that the pull can do without, so that an outage does not delay the task for long."""

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        async with AsyncExitStack() as stack:
            async with asyncio.timeout(OUTAGE_TIMEOUT):
                stream = await stack.enter_async_context(super().open(digest, offset))
            yield stream

    async def handle_failure(self, error: Exception, *, progressed: bool) -> None:
        if not progressed:
            raise Unavailable(str(error) or "the registry did not respond")
        await super().handle_failure(error, progressed=progressed)


def _response_offset(response: aiohttp.ClientResponse, offset: int) -> int:
    """Return the blob offset at which the response body starts."""
    if response.status != 206:
        return 0
    text = response.headers.get("Content-Range", "").removeprefix("bytes ").partition("-")[0]
    return int(text) if text.isdecimal() else offset
