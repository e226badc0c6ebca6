"""Where one pull's content comes from: the registry, which is asked first who may have it, and the cluster's other nodes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Any, Protocol

import aiohttp
import msgspec

from common.errors import InvalidArgument, NotFound, Unavailable
from common.reference import Reference
from worker.distribution.credentials import Credentials
from worker.distribution.repository import FetchedManifest, RepositoryClient, RetryState, open_repository
from worker.distribution.transport import RegistryTransport
from worker.images.config import INDEX_TYPE, MANIFEST_TYPE, Descriptor
from worker.images.parts import ImageComponents
from worker.images.pins import PinSet
from worker.sharing.body import BatchedBodyReader
from worker.sharing.part import BlobStream
from worker.sharing.sharing import BlobSharing
from worker.sharing.supply import BlobRequest, ClusterBlobSource, Upstream


class ClusterRegistry(Protocol):
    """The registry that this node serves itself: what it has, other nodes have, and it must not be asked for what it would ask for."""

    def serves_domain(self, domain: str) -> bool: ...

    def upstream(self, repository: str) -> Upstream:
        """Where a blob of a repository comes from that no node is known to have by chance."""

    async def add_local_blob(self, repository: str, digest: str, size: int) -> bool:
        """Put a blob of this node's store into a repository, without sending it; False where that is not how it gets there."""

    async def has_blob(self, digest: str) -> bool:
        """Whether the cluster has it for one of its repositories. Raises Unavailable."""


class PullSource:
    """`proved`: the registry has shown this pull its manifest, so what that names may be had, also if it is private. `public`: it
    would have shown it to anybody. Usable inside `open()`."""

    def __init__(
        self,
        sharing: BlobSharing,
        transport: RegistryTransport,
        reference: Reference,
        credentials: Credentials,
        parts: ImageComponents,
        own: ClusterRegistry | None = None,
    ) -> None:
        self.reference = reference
        self.authorized = False
        self._private = False  # a manifest was here already that not everybody may have
        self._sharing = sharing
        self._transport = transport
        self._credentials = credentials
        self._components = parts
        self._cluster_registry = own
        self._serving_registry = own if own is not None and own.serves_domain(reference.domain) else None
        self._stack = AsyncExitStack()
        self._open_lock = asyncio.Lock()
        self._repository: RepositoryClient | None = None

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        async with self._stack, self._sharing.peers.use():
            yield

    async def repository(self) -> RepositoryClient:
        """Opened by the first who needs it: what the cluster has costs no question. Raises what open_repository does."""
        async with self._open_lock:
            if self._repository is None:
                opened = open_repository(self._transport, self.reference, self._credentials)
                self._repository = await self._stack.enter_async_context(opened)
            return self._repository

    @property
    def is_public(self) -> bool:
        """Without the registry's word only other nodes have given something, and they give only what is public."""
        return not self._private and (self._repository is None or self._repository.is_anonymous)

    async def is_in_cluster_registry(self, digest: str) -> bool:
        """Whether it is of the cluster's registry, where it may be another stack's. Raises Unavailable."""
        return self._cluster_registry is not None and await self._cluster_registry.has_blob(digest)

    def blob_source(self, digest: str) -> ClusterBlobSource:
        """Where a blob comes from."""
        want = BlobRequest(digest, proved=self.authorized, public=self.is_public)
        return self._sharing.blob_source(want, self._upstream())

    async def fetch_blob(self, hold: PinSet, descriptor: Descriptor) -> bytes:
        """A small blob, from then on in the store."""
        want = BlobRequest(descriptor.digest, proved=self.authorized, public=self.is_public)
        path = await self._sharing.ensure_blob(hold, want, descriptor.size, self._upstream())
        return await asyncio.to_thread(path.read_bytes)

    def _upstream(self) -> Upstream:
        return (
            _RegistryUpstream(self)
            if self._serving_registry is None
            else self._serving_registry.upstream(self.reference.path)
        )

    async def fetch_manifest(self, hold: PinSet, name: str) -> FetchedManifest:
        """What a tag or digest names, from then on in the store. A tag's meaning is the registry's alone to say."""
        if ":" not in name and self._sharing.connected:
            repository = await self.repository()
            name = await repository.resolve_digest(name) or name
            self.authorized = True
        if ":" in name and (data := await self._manifest_from_cluster(hold, name)):
            return FetchedManifest(data, _media_type(data), name)
        found = await (await self.repository()).fetch_manifest(name)
        self.authorized = True
        await self._components.blobs.put(hold, found.data)
        return found

    async def _manifest_from_cluster(self, hold: PinSet, digest: str) -> bytes:
        """The manifest, where this node or another one has it; else nothing."""
        with suppress(NotFound, Unavailable):
            want = BlobRequest(digest, proved=self.authorized, public=self.is_public, joins=False)
            path = await self._sharing.ensure_blob(hold, want)
            self._private = self._private or not self._components.blobs.is_public(digest)
            return await asyncio.to_thread(path.read_bytes)
        return b""


class _RegistryUpstream:
    """One blob at its registry: an Upstream (worker/sharing/supply.py)."""

    def __init__(self, origin: PullSource) -> None:
        self._origin = origin
        self._attempts: RetryState | None = None

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        repository = await self._origin.repository()
        self._attempts = self._attempts or RetryState(repository.endpoint.host, reached=True)
        headers = {"Range": f"bytes={offset}-"} if offset else {}
        async with await repository.send("GET", f"{repository.base_url}/blobs/{digest}", headers=headers) as answer:
            yield BlobStream(_response_offset(answer, offset), BatchedBodyReader(answer))

    async def handle_failure(self, error: Exception, *, progressed: bool) -> None:
        if self._attempts is None:
            raise error  # it was not even reached
        if progressed:
            self._attempts.record_progress()
        await self._attempts.wait_or_raise(error)


def _response_offset(answer: aiohttp.ClientResponse, offset: int) -> int:
    """Where the answer begins in the blob."""
    if answer.status != 206:
        return 0
    text = answer.headers.get("Content-Range", "").removeprefix("bytes ").partition("-")[0]
    return int(text) if text.isdecimal() else offset


def _media_type(data: bytes) -> str:
    """A manifest's own word for what it is, which not all have."""
    try:
        raw = msgspec.json.decode(data, type=dict[str, Any])
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"another node sent an invalid manifest: {error}") from None
    return str(raw.get("mediaType") or (INDEX_TYPE if "manifests" in raw else MANIFEST_TYPE))
