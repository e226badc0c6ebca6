"""Serves the cluster registry's metadata to the nodes. The protocol is in common/protocol/registry_api.py and the logic in
manager/registry.

Reads are linearizable as long as a quorum responds in time, so an image can be pulled as soon as it has been pushed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, TypeVar

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.errors import Forbidden, InvalidArgument, Unavailable
from common.model import Cluster, Node, RegistryBlob, RegistryContent, RegistryManifest, RegistryTag
from common.protocol import registry_api
from manager.api.base import Endpoints
from manager.api.images import accepted_images
from manager.auth.ca.authorizer import check_node_identity, is_manager_request
from manager.registry import cache_eviction, garbage_collection, mutations, queries, replication
from manager.state.previews.previews import find_reserving_preview
from manager.state.scoped_view import StackScopedView, view_for_caller
from manager.store.base import Change, PutObject, StoreView

Q = TypeVar("Q", bound=registry_api.RegistryMessage)
READ_BARRIER_TIMEOUT = 2.0  # seconds
MAX_BLOB_REPLICAS = 7


class RegistryApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        reads: dict[str, tuple[type[Any], Callable[[StoreView, Any], msgspec.Struct]]] = {
            registry_api.FIND_MANIFEST: (registry_api.FindManifest, queries.find_manifest),
            registry_api.FIND_BLOB: (registry_api.FindBlob, queries.find_blob),
            registry_api.TAGS: (registry_api.RegistryListRequest, queries.list_tags_or_repositories),
            registry_api.REPOSITORIES: (registry_api.RegistryListRequest, queries.list_tags_or_repositories),
            registry_api.REFERRERS: (registry_api.FindReferrers, queries.find_referrers),
            registry_api.USAGE: (registry_api.RegistryMessage, lambda view, _: _disk_usage(view)),
            registry_api.CHECK_REPLICATION: (registry_api.CheckBlobReplication, _pending_replication),
            registry_api.FIND_SOURCES: (registry_api.FindBlobSources, self._find_sources),
            registry_api.FIND_ACCEPTED_IMAGE: (registry_api.TaskImageRequest, accepted_images.find_accepted_digest),
        }
        writes: dict[str, tuple[type[Any], Callable[[StoreView, Any], tuple[Sequence[Change], Any]]]] = {
            registry_api.PUT_MANIFEST: (registry_api.PutManifest, mutations.put_manifest),
            registry_api.PUT_BLOB: (registry_api.PutBlob, lambda view, body: (mutations.put_blob(view, body), None)),
            registry_api.MOUNT: (registry_api.MountBlob, mutations.mount_blob),
            registry_api.DELETE: (registry_api.RegistryDeleteRequest, mutations.delete_registry_reference),
            registry_api.REPORT_HELD: (
                registry_api.StoredBlobsReport,
                lambda view, body: (mutations.record_fetched_blobs(view, body), None),
            ),
            registry_api.PUT_ACCEPTED_IMAGE: (registry_api.PutAcceptedImage, accepted_images.put_accepted_image),
            registry_api.REPORT_CACHE_USE: (registry_api.CacheUseReport, cache_eviction.record_cache_use),
            registry_api.EVICT_CACHED_IMAGES: (registry_api.EvictCachedImages, self._evict_cached_images),
            registry_api.COLLECT: (registry_api.CollectGarbage, garbage_collection.collect_garbage),
            registry_api.CONFIGURE: (registry_api.RegistryConfigRequest, _configure_registry),
        }
        return [
            *(web.post(path, self._read_handler(*entry)) for path, entry in reads.items()),
            *(web.post(path, self._write_handler(*entry)) for path, entry in writes.items()),
        ]

    def _read_handler(
        self, kind: type[Q], find: Callable[[StoreView, Q], msgspec.Struct]
    ) -> Callable[..., Awaitable[web.Response]]:
        async def handle(request: web.Request) -> web.Response:
            body = await http.read_json(request, kind)
            _check_sender_node(request, body)
            with suppress(Unavailable, TimeoutError):
                async with asyncio.timeout(READ_BARRIER_TIMEOUT):
                    await self._context.store.barrier()
            return http.json_response(find(self._context.view, body))

        return handle

    def _write_handler(
        self, kind: type[Q], build: Callable[[StoreView, Q], tuple[Sequence[Change], Any]]
    ) -> Callable[..., Awaitable[web.Response]]:
        async def handle(request: web.Request) -> web.Response:
            body = await http.read_json(request, kind)
            _check_sender_node(request, body)
            await self._context.store.barrier()
            from_manager = is_manager_request(request, self._context.view)

            def authorize_and_build(view: StoreView) -> tuple[Sequence[Change], Any]:
                if isinstance(body, registry_api.PutManifest) and not from_manager:
                    mutations.check_tag_ownership(view, body)
                if isinstance(body, registry_api.PutBlob | registry_api.MountBlob | registry_api.PutManifest):
                    view = _view_for_push(view, body.repository, from_manager=from_manager)
                return build(view_for_caller(view, caller.current_caller()), body)

            return http.json_response(await self._context.transact(authorize_and_build))

        return handle

    def _evict_cached_images(
        self, view: StoreView, body: registry_api.EvictCachedImages
    ) -> tuple[Sequence[Change], registry_api.EvictedContent]:
        if not self._context.collects_images:
            return [], registry_api.EvictedContent()
        if isinstance(view, StackScopedView):  # it hides the services of other stacks
            raise Forbidden("only a node can drop images from the pull-through cache")
        return cache_eviction.evict_cached_images(view, body)

    def _find_sources(self, view: StoreView, body: registry_api.FindBlobSources) -> registry_api.BlobSources:
        content = view.get(RegistryContent, body.digest)
        sharing = self._context.dispatcher.blob_tracker
        holders = [id for id in content.holders if id != body.node_id] if content is not None else []
        sources = [sharing.grant_source(id, body.node_id, body.digest) for id in holders]
        return registry_api.BlobSources(sources=[source for source in sources if source.address])


def _view_for_push(view: StoreView, repository: str, *, from_manager: bool) -> StoreView:
    """Limit a push into one of the caller's previews to what that preview can read. Raises Forbidden on a worker."""
    user = caller.current_caller()
    preview = find_reserving_preview(view, repository)
    if not preview or (user.role == caller.DEPLOY and not user.has_stack(preview)):
        return view
    if not from_manager:  # workers do not know the groups, so they cannot confine a build
        raise Forbidden(f"repository {repository} belongs to preview {preview}: build and push its images on a manager")
    return StackScopedView(view, (preview,))


def _check_sender_node(request: web.Request, body: registry_api.RegistryMessage) -> None:
    if isinstance(
        body,
        (
            registry_api.PutBlob,
            registry_api.PutManifest,
            registry_api.StoredBlobsReport,
            registry_api.FindBlobSources,
            registry_api.TaskImageRequest,
        ),
    ):
        check_node_identity(request, body.node_id)


def _pending_replication(
    view: StoreView, body: registry_api.CheckBlobReplication
) -> registry_api.BlobReplicationStatus:
    contents = [view.get(RegistryContent, digest) for digest in body.digests]
    return registry_api.BlobReplicationStatus(
        waiting=[c.id for c in contents if c is not None and not replication.is_fully_replicated(view, c)]
    )


def _configure_registry(view: StoreView, body: registry_api.RegistryConfigRequest) -> tuple[Sequence[Change], None]:
    cluster = next(iter(view.all(Cluster)))
    config = cluster.registry
    if body.copies is not None:
        if not 1 <= body.copies <= MAX_BLOB_REPLICAS:
            raise InvalidArgument(f"invalid number of copies {body.copies}: must be between 1 and {MAX_BLOB_REPLICAS}")
        config = replace(config, copies=body.copies)
    if body.replace_after is not None:
        if body.replace_after < 0:
            raise InvalidArgument("the delay before replacing the replicas on a down node must be 0 or more seconds")
        config = replace(config, replace_after=body.replace_after)
    return [PutObject(replace(cluster, registry=config))] if config != cluster.registry else [], None


def _disk_usage(view: StoreView) -> registry_api.RegistryUsage:
    contents = [*view.all(RegistryContent)]
    idle = {
        blob.content: blob.size for blob in view.all(RegistryBlob) if garbage_collection.is_unreferenced(view, blob)
    }
    return registry_api.RegistryUsage(
        config=replication.registry_config(view),
        repositories=[
            _repository_usage(view, name)
            for name in sorted(queries.repository_names(view), key=queries.lexical_sort_key)
        ],
        nodes=[_node_usage(view, node) for node in sorted(view.all(Node), key=lambda node: node.description.hostname)],
        blobs=len(contents),
        size=sum(content.size for content in contents),
        unreferenced=sum(idle.values()),
        under_replicated=sum(not replication.is_fully_replicated(view, content) for content in contents),
    )


def _repository_usage(view: StoreView, name: str) -> registry_api.RepositoryUsage:
    blobs = view.find(RegistryBlob, "repository", name)
    manifests = view.find(RegistryManifest, "repository", name)
    return registry_api.RepositoryUsage(
        name=name,
        tags=len(view.find(RegistryTag, "repository", name)),
        manifests=len(manifests),
        blobs=len(blobs),
        size=sum(({blob.content: blob.size for blob in blobs} | {m.content: m.size for m in manifests}).values()),
    )


def _node_usage(view: StoreView, node: Node) -> registry_api.RegistryNodeUsage:
    assigned = view.find(RegistryContent, "node", node.id)
    held = [content for content in assigned if node.id in content.holders]
    return registry_api.RegistryNodeUsage(
        id=node.id,
        hostname=node.description.hostname,
        blobs=len(held),
        size=sum(content.size for content in held),
        waiting=len(assigned) - len(held),
    )
