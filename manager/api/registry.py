"""Serves the cluster registry's metadata to the nodes. The protocol is in common/registry.py and the logic in manager/registry.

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

from common import caller, http, registry
from common.errors import InvalidArgument, Unavailable
from common.model import Cluster, Node, RegistryBlob, RegistryContent, RegistryManifest, RegistryTag
from manager.api.context import Endpoints
from manager.ca.guard import check_node_identity, is_manager_request
from manager.registry import changing, collecting, finding, placing
from manager.state.seen import view_for_caller
from manager.store.base import Change, Put, View

Q = TypeVar("Q", bound=registry.Message)
READ_BARRIER_TIMEOUT = 2.0  # seconds
MAX_BLOB_REPLICAS = 7


class RegistryApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        reads: dict[str, tuple[type[Any], Callable[[View, Any], msgspec.Struct]]] = {
            registry.FIND_MANIFEST: (registry.FindManifest, finding.find_manifest),
            registry.FIND_BLOB: (registry.FindBlob, finding.find_blob),
            registry.TAGS: (registry.ListRequest, finding.list_names),
            registry.REPOSITORIES: (registry.ListRequest, finding.list_names),
            registry.REFERRERS: (registry.FindReferrers, finding.find_referrers),
            registry.USAGE: (registry.Message, lambda view, _: _disk_usage(view)),
            registry.CHECK_REPLICATION: (registry.CheckReplication, _pending_replication),
            registry.FIND_SOURCES: (registry.FindSources, self._find_sources),
        }
        writes: dict[str, tuple[type[Any], Callable[[View, Any], tuple[Sequence[Change], Any]]]] = {
            registry.PUT_MANIFEST: (registry.PutManifest, changing.put_manifest),
            registry.PUT_BLOB: (registry.PutBlob, lambda view, given: (changing.put_blob(view, given), None)),
            registry.MOUNT: (registry.MountBlob, changing.mount_blob),
            registry.DELETE: (registry.DeleteRequest, changing.delete_reference),
            registry.REPORT_HELD: (
                registry.HeldContent,
                lambda view, given: (changing.record_fetched_blobs(view, given), None),
            ),
            registry.COLLECT: (registry.CollectGarbage, collecting.collect_garbage),
            registry.CONFIGURE: (registry.ConfigureRequest, _configure_registry),
        }
        return [
            *(web.post(path, self._read_handler(*how)) for path, how in reads.items()),
            *(web.post(path, self._write_handler(*how)) for path, how in writes.items()),
        ]

    def _read_handler(
        self, kind: type[Q], find: Callable[[View, Q], msgspec.Struct]
    ) -> Callable[..., Awaitable[web.Response]]:
        async def handle(request: web.Request) -> web.Response:
            asked = await http.read_json(request, kind)
            _check_sender_node(request, asked)
            with suppress(Unavailable, TimeoutError):
                async with asyncio.timeout(READ_BARRIER_TIMEOUT):
                    await self._context.store.barrier()
            return http.json_response(find(self._context.view, asked))

        return handle

    def _write_handler(
        self, kind: type[Q], build: Callable[[View, Q], tuple[Sequence[Change], Any]]
    ) -> Callable[..., Awaitable[web.Response]]:
        async def handle(request: web.Request) -> web.Response:
            given = await http.read_json(request, kind)
            _check_sender_node(request, given)
            await self._context.store.barrier()
            managing = is_manager_request(request, self._context.view)

            def authorize_and_build(view: View) -> tuple[Sequence[Change], Any]:
                if isinstance(given, registry.PutManifest) and not managing:
                    changing.check_tag_ownership(view, given)
                return build(view_for_caller(view, caller.current()), given)

            return http.json_response(await self._context.transact(authorize_and_build))

        return handle

    def _find_sources(self, view: View, asked: registry.FindSources) -> registry.Sources:
        content = view.get(RegistryContent, asked.digest)
        sharing = self._context.dispatcher.sharing
        holders = [id for id in content.holders if id != asked.node_id] if content is not None else []
        found = [sharing.grant_source(id, asked.node_id, asked.digest) for id in holders]
        return registry.Sources(sources=[source for source in found if source.address])


def _check_sender_node(request: web.Request, asked: registry.Message) -> None:
    if isinstance(asked, (registry.PutBlob, registry.PutManifest, registry.HeldContent, registry.FindSources)):
        check_node_identity(request, asked.node_id)


def _pending_replication(view: View, asked: registry.CheckReplication) -> registry.ReplicationStatus:
    contents = [view.get(RegistryContent, digest) for digest in asked.digests]
    return registry.ReplicationStatus(
        waiting=[c.id for c in contents if c is not None and not placing.is_fully_replicated(view, c)]
    )


def _configure_registry(view: View, given: registry.ConfigureRequest) -> tuple[Sequence[Change], None]:
    cluster = next(iter(view.all(Cluster)))
    config = cluster.registry
    if given.copies is not None:
        if not 1 <= given.copies <= MAX_BLOB_REPLICAS:
            raise InvalidArgument(f"{given.copies} copies of each blob are not possible: 1 to {MAX_BLOB_REPLICAS} are")
        config = replace(config, copies=given.copies)
    if given.patience is not None:
        if given.patience < 0:
            raise InvalidArgument(
                "the time after which copies on a node that is down are replaced is a number of seconds, 0 or more"
            )
        config = replace(config, patience=given.patience)
    return [Put(replace(cluster, registry=config))] if config != cluster.registry else [], None


def _disk_usage(view: View) -> registry.RegistryUsage:
    """Return the registry's disk usage by repository and by node."""
    contents = [*view.all(RegistryContent)]
    idle = {blob.content: blob.size for blob in view.all(RegistryBlob) if collecting.is_unreferenced(view, blob)}
    return registry.RegistryUsage(
        config=placing.registry_config(view),
        repositories=[
            _repository_usage(view, name)
            for name in sorted(finding.repository_names(view), key=finding.lexical_sort_key)
        ],
        nodes=[_node_usage(view, node) for node in sorted(view.all(Node), key=lambda node: node.description.hostname)],
        blobs=len(contents),
        size=sum(content.size for content in contents),
        idle=sum(idle.values()),
        thin=sum(not placing.is_fully_replicated(view, content) for content in contents),
    )


def _repository_usage(view: View, name: str) -> registry.RepositoryUsage:
    blobs = view.find(RegistryBlob, "repository", name)
    manifests = view.find(RegistryManifest, "repository", name)
    return registry.RepositoryUsage(
        name=name,
        tags=len(view.find(RegistryTag, "repository", name)),
        manifests=len(manifests),
        blobs=len(blobs),
        size=sum(({blob.content: blob.size for blob in blobs} | {m.content: m.size for m in manifests}).values()),
    )


def _node_usage(view: View, node: Node) -> registry.NodeUsage:
    concerned = view.find(RegistryContent, "node", node.id)
    held = [content for content in concerned if node.id in content.holders]
    return registry.NodeUsage(
        id=node.id,
        hostname=node.description.hostname,
        blobs=len(held),
        size=sum(content.size for content in held),
        waiting=len(concerned) - len(held),
    )
