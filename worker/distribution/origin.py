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
from worker.distribution.repository import Attempts, Found, Repository, open_repository
from worker.distribution.transport import Transport
from worker.images.config import INDEX_TYPE, MANIFEST_TYPE, Descriptor
from worker.images.parts import Parts
from worker.images.pins import Hold
from worker.sharing.body import Body
from worker.sharing.part import Stream
from worker.sharing.sharing import Sharing
from worker.sharing.supply import ClusterSupply, Upstream, Want


class OwnRegistry(Protocol):
    """The registry that this node serves itself: what it has, other nodes have, and it must not be asked for what it would ask for."""

    def serves(self, domain: str) -> bool: ...

    def upstream(self, repository: str) -> Upstream:
        """Where a blob of a repository comes from that no node is known to have by chance."""

    async def take(self, repository: str, digest: str, size: int) -> bool:
        """Put a blob of this node's store into a repository, without sending it; False where that is not how it gets there."""

    async def keeps(self, digest: str) -> bool:
        """Whether the cluster has it for one of its repositories. Raises Unavailable."""


class Origin:
    """`proved`: the registry has shown this pull its manifest, so what that names may be had, also if it is private. `public`: it
    would have shown it to anybody. Usable inside `open()`."""

    def __init__(
        self,
        sharing: Sharing,
        transport: Transport,
        reference: Reference,
        credentials: Credentials,
        parts: Parts,
        own: OwnRegistry | None = None,
    ) -> None:
        self.reference = reference
        self.proved = False
        self._private = False  # a manifest was here already that not everybody may have
        self._sharing = sharing
        self._transport = transport
        self._credentials = credentials
        self._parts = parts
        self._cluster = own
        self._own = own if own is not None and own.serves(reference.domain) else None
        self._stack = AsyncExitStack()
        self._opening = asyncio.Lock()
        self._repository: Repository | None = None

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        async with self._stack, self._sharing.peers.use():
            yield

    async def repository(self) -> Repository:
        """Opened by the first who needs it: what the cluster has costs no question. Raises what open_repository does."""
        async with self._opening:
            if self._repository is None:
                opened = open_repository(self._transport, self.reference, self._credentials)
                self._repository = await self._stack.enter_async_context(opened)
            return self._repository

    @property
    def public(self) -> bool:
        """Without the registry's word only other nodes have given something, and they give only what is public."""
        return not self._private and (self._repository is None or self._repository.anonymous)

    async def is_kept(self, digest: str) -> bool:
        """Whether it is of the cluster's registry, where it may be another stack's. Raises Unavailable."""
        return self._cluster is not None and await self._cluster.keeps(digest)

    def supply(self, digest: str) -> ClusterSupply:
        """Where a blob comes from."""
        want = Want(digest, proved=self.proved, public=self.public)
        return self._sharing.supply(want, self._upstream())

    async def blob(self, hold: Hold, descriptor: Descriptor) -> bytes:
        """A small blob, from then on in the store."""
        want = Want(descriptor.digest, proved=self.proved, public=self.public)
        path = await self._sharing.bring(hold, want, descriptor.size, self._upstream())
        return await asyncio.to_thread(path.read_bytes)

    def _upstream(self) -> Upstream:
        return _RegistryBlob(self) if self._own is None else self._own.upstream(self.reference.path)

    async def manifest(self, hold: Hold, name: str) -> Found:
        """What a tag or digest names, from then on in the store. A tag's meaning is the registry's alone to say."""
        if ":" not in name and self._sharing.connected:
            repository = await self.repository()
            name = await repository.manifest_digest(name) or name
            self.proved = True
        if ":" in name and (data := await self._from_cluster(hold, name)):
            return Found(data, _media_type(data), name)
        found = await (await self.repository()).manifest(name)
        self.proved = True
        await self._parts.blobs.put(hold, found.data)
        return found

    async def _from_cluster(self, hold: Hold, digest: str) -> bytes:
        """The manifest, where this node or another one has it; else nothing."""
        with suppress(NotFound, Unavailable):
            want = Want(digest, proved=self.proved, public=self.public, joins=False)
            path = await self._sharing.bring(hold, want)
            self._private = self._private or not self._parts.blobs.is_public(digest)
            return await asyncio.to_thread(path.read_bytes)
        return b""


class _RegistryBlob:
    """One blob at its registry: an Upstream (worker/sharing/supply.py)."""

    def __init__(self, origin: Origin) -> None:
        self._origin = origin
        self._attempts: Attempts | None = None

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[Stream]:
        repository = await self._origin.repository()
        self._attempts = self._attempts or Attempts(repository.endpoint.host, reached=True)
        headers = {"Range": f"bytes={offset}-"} if offset else {}
        async with await repository.send("GET", f"{repository.base}/blobs/{digest}", headers=headers) as answer:
            yield Stream(_start(answer, offset), Body(answer))

    async def failed(self, error: Exception, *, progressed: bool) -> None:
        if self._attempts is None:
            raise error  # it was not even reached
        if progressed:
            self._attempts.progressed()
        await self._attempts.failed(error)


def _start(answer: aiohttp.ClientResponse, offset: int) -> int:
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
