"""Other registries' images through the own one: localhost:5000/NAME/… is fetched from the registry NAME once, kept by the cluster, and
served on when that registry is away.

A tag's meaning is asked for again after a while, by HEAD, which costs no pull from a quota; what a digest names never changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import NamedTuple

import structlog
from yarl import URL

from common.errors import NotFound, ShoalError, Unavailable
from common.reference import DEFAULT_DOMAIN, Reference
from common.registry import Manifest, PutManifest
from common.settings import Settings
from worker.distribution.credentials import NOBODY, Credentials
from worker.distribution.endpoints import Endpoint, endpoints, is_insecure
from worker.distribution.repository import Attempts, Found, Repository, open_repository
from worker.distribution.transport import FAILURES, Transport
from worker.node.locks import Locks
from worker.node.refusal import Refusal
from worker.registry import manifest, names
from worker.registry.content import Content, Holders
from worker.registry.directory import Directory
from worker.sharing.body import Body
from worker.sharing.part import Stream

FRESH = 60.0  # seconds for which a tag is not asked for again
AWAY = (Unavailable, *FAILURES)

log = structlog.get_logger()


class Upstream(NamedTuple):
    """A registry that is cached. Without `endpoint` it is where its name says."""

    name: str
    endpoint: Endpoint | None = None
    credentials: Credentials = NOBODY

    @classmethod
    def parse(cls, text: str, insecure: Sequence[str]) -> Upstream:
        """NAME, or NAME=URL, with an account in the URL where one is needed."""
        name, _, url = text.partition("=")
        if not url:
            return cls(name)
        parsed = URL(url)
        account = Credentials(username=parsed.user or "", password=parsed.password or "") if parsed.user else NOBODY
        bare = str(parsed.with_user(None)).rstrip("/")
        endpoint = Endpoint(bare, True)
        return cls(name, Endpoint(bare, not is_insecure(endpoint.host, insecure)), account)


class Cached(NamedTuple):
    """A repository of the own registry, and the one that it stands for."""

    repository: str
    upstream: Upstream
    reference: Reference


class Caches:
    """`run()` keeps what was fetched, until cancelled."""

    def __init__(self, settings: Settings, directory: Directory, content: Content) -> None:
        self._settings = settings
        self._upstreams = {
            u.name: u for u in (Upstream.parse(t, settings.insecure_registries) for t in settings.registry_caches)
        }
        self._transport = Transport(settings, named=True)
        self._directory = directory
        self._content = content
        self._locks = Locks()
        self._fetched: asyncio.Queue[tuple[str, str]] = asyncio.Queue()

    def find(self, repository: str) -> Cached | None:
        """None for a repository of the cluster's own."""
        first, slash, path = repository.partition("/")
        upstream = self._upstreams.get(first) if slash else None
        if upstream is None:
            return None
        if first == DEFAULT_DOMAIN and "/" not in path:
            path = f"library/{path}"
        return Cached(repository, upstream, Reference(first, path))

    # -- manifests

    async def manifest(self, cached: Cached, reference: str, known: Manifest | None) -> Manifest | None:
        """What the upstream has, or had when it was last asked; None where it has nothing. Raises Unavailable."""
        if known is not None and (names.is_digest(reference) or _age(known) < FRESH):
            return known
        async with self._locks[f"{cached.repository} {reference}"]:
            known = (await self._directory.manifest(cached.repository, reference)).manifest
            if known is not None and _age(known) < FRESH:
                return known
            try:
                return await self._ask(cached, reference, known)
            except Refusal as refusal:
                if refusal.status in (401, 403, 404):
                    return None
                reason = refusal.text
            except AWAY as error:
                reason = str(error) or type(error).__name__
        if known is None:
            raise Unavailable(
                f"registry {cached.upstream.name} does not answer, and {reference} is not cached: {reason}"
            )
        log.info("a cached registry does not answer", registry=cached.upstream.name, reason=reason)
        return known

    async def _ask(self, cached: Cached, reference: str, known: Manifest | None) -> Manifest:
        async with self._open(cached) as repository:
            if known is not None and await repository.manifest_digest(reference) == known.digest:
                data = await self._content.read(known.stored, known.size)
                found = Found(data, known.media_type, known.digest)
            else:
                found = await repository.manifest(reference)
        return await self._put(cached, reference, found)

    async def _put(self, cached: Cached, reference: str, found: Found) -> Manifest:
        named = manifest.read(found.data, found.media_type)
        kept = Manifest(
            digest=found.digest,
            size=len(found.data),
            media_type=named.media_type,
            artifact_type=named.artifact_type,
        )
        await self._content.put(found.digest, found.data)
        await self._directory.put_manifest(
            PutManifest(
                node_id=self._directory.node_id,
                repository=cached.repository,
                tags=[] if names.is_digest(reference) else [reference],
                manifest=kept,
                blobs=[blob for blob in named.blobs if names.is_stored(blob.digest)],
                children=named.children,
                subject=named.subject,
                lacking=True,
            )
        )
        return kept

    # -- blobs

    def blob(self, cached: Cached) -> CachedBlob:
        """Where one blob of the repository comes from."""
        return CachedBlob(self, cached, self._content.holders())

    def fetched(self, cached: Cached, digest: str) -> None:
        """The upstream gave all of it: it is to stay."""
        self._fetched.put_nowait((cached.repository, digest))

    async def run(self) -> None:
        while True:
            repository, digest = await self._fetched.get()
            try:
                await self._keep(repository, digest)
            except (ShoalError, OSError) as error:
                log.warning("a blob of another registry is not kept", digest=digest, reason=str(error))

    async def _keep(self, repository: str, digest: str) -> None:
        await self._content.peers.settled(digest)
        found = (await self._directory.blob(repository, digest)).blob
        if found is not None and digest in self._content:
            await self._content.keep(digest, found.size)
            await self._directory.put_blob(repository, found)

    @asynccontextmanager
    async def _open(self, cached: Cached) -> AsyncIterator[Repository]:
        upstream, reference = cached.upstream, cached.reference
        places = [upstream.endpoint] if upstream.endpoint else endpoints(reference.domain, self._settings)
        async with open_repository(self._transport, reference, upstream.credentials, places=places) as repository:
            yield repository

    @asynccontextmanager
    async def stream(self, cached: Cached, digest: str, offset: int) -> AsyncIterator[Stream]:
        """A blob of the upstream from `offset` on."""
        headers = {"Range": f"bytes={offset}-"} if offset else {}
        async with (
            self._open(cached) as repository,
            await repository.send("GET", f"{repository.base}/blobs/{digest}", headers=headers) as answer,
        ):
            yield Stream(offset if answer.status == 206 else 0, Body(answer))
        self.fetched(cached, digest)


class CachedBlob:
    """An Upstream (worker/sharing/supply.py) of one blob: nodes that keep it, else the registry that is cached."""

    def __init__(self, caches: Caches, cached: Cached, holders: Holders) -> None:
        self._caches = caches
        self._cached = cached
        self._holders = holders
        self._attempts = Attempts(cached.upstream.name)
        self._kept = True

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[Stream]:
        if self._kept:
            async with self._holders.open(digest, offset) as stream:
                yield stream
        else:
            async with self._caches.stream(self._cached, digest, offset) as stream:
                yield stream

    async def failed(self, error: Exception, *, progressed: bool) -> None:
        if self._kept:
            try:
                await self._holders.failed(error, progressed=progressed)
            except NotFound:
                self._kept = False
            return
        if progressed:
            self._attempts.progressed()
        await self._attempts.failed(error)


def _age(known: Manifest) -> float:
    """Seconds since it was last put."""
    return (datetime.now(UTC) - known.at).total_seconds() if known.at else FRESH
