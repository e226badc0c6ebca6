"""Endpoints that report what still needs a resource: to users and the dashboard, and to nodes that are about to prune."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any, get_args

from aiohttp import web

from common.api import http
from common.errors import InvalidArgument
from common.model import Node, PreviewGroup, Service, Stack
from common.protocol import references
from common.protocol.references import ImageNeed, PruneCandidate, ReferenceQuery
from common.responses.cluster import ReferenceJson
from common.text.image_reference import parse_reference
from common.volume_inheritance import can_inherit
from manager.api.base import Endpoints
from manager.registry.consumers import find_registry_consumers
from manager.state.images.image_needs import classify_image_need
from manager.state.lookup import find_object, node_name
from manager.state.references import STORED_RESOURCE_TYPES, Reference, ReferenceReason, find_references, is_tag_needed
from manager.state.removal.preview_objects import is_image_name_kept
from manager.state.volumes.removed_services import can_removed_service_inherit
from manager.state.volumes.slot_volumes import find_volume_heir
from manager.store.base import StoreView
from manager.store.resource_keys import TEMPLATED_VOLUME_KEY, ResourceKind, unpinned_tag_key

PATH = "/shoal/v1/cluster/references"
_HOLDER_KINDS = {Service: "service", Stack: "stack", PreviewGroup: "preview group"}


class ReferencesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.list)]

    async def list(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/references?kind=KIND&name=NAME`: Lists the services, stacks and preview groups that
        [need a resource](cluster.md#cleanup). `kind` is `volume`, `image`, `secret`, `config`, `network` or `certificate`. Both
        parameters are optional. `containers=1` adds the standalone containers on cluster networks. With `registry=1`, it lists
        those that would lose their image if `NAME` were removed from the built-in registry.
        """
        kind = request.query.get("kind", "")
        if not (kinds := [known for known in get_args(ResourceKind) if kind in ("", known)]):
            raise InvalidArgument(f"invalid kind {kind!r}: use {', '.join(get_args(ResourceKind))}")
        view, name = self._context.frozen_view(), request.query.get("name", "")
        if http.query_bool(request, "registry"):
            image = parse_reference(name)
            consumers = find_registry_consumers(view, image.path, image.digest or image.tag)
            return http.json_response(_holders_json("image", name, consumers))

        listed = await asyncio.to_thread(_references_json, view, kinds, name)
        if http.query_bool(request, "containers") and "network" in kinds:
            listed += await asyncio.to_thread(_attached_containers_json, view, name)
        return http.json_response(listed)


class PruneCheckApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(references.PATH, self.list_referenced)]

    async def list_referenced(self, request: web.Request) -> web.Response:
        query = await http.read_json(request, ReferenceQuery)
        await self._context.store.barrier()  # a stale view would let the node delete a new service's volume
        view = self._context.frozen_view()
        if query.with_image_needs:
            return http.json_response(await asyncio.to_thread(_image_needs, view, query))
        return http.json_response(await asyncio.to_thread(_referenced_names, view, query))


def _references_json(view: StoreView, kinds: Iterable[ResourceKind], name: str) -> list[ReferenceJson]:
    return [
        holder
        for kind in kinds
        for resource in _select_resources(view, kind, name)
        for holder in _holders_json(kind, resource, find_references(view, kind, resource))
    ]


def _attached_containers_json(view: StoreView, name: str) -> list[ReferenceJson]:
    networks = set(_select_resources(view, "network", name))
    return [
        {
            "ResourceKind": "network",
            "Resource": container.network_id,
            "Kind": "container",
            "ID": container.container_id,
            "Name": f"{container.container_id[:12]} on {node_name(node)}",
            "Reason": ReferenceReason.RUNNING,
        }
        for node in view.all(Node)
        for container in node.attached_containers
        if container.network_id in networks
    ]


def _holders_json(kind: ResourceKind, resource: str, found: Iterable[Reference]) -> list[ReferenceJson]:
    return [
        {
            "ResourceKind": kind,
            "Resource": resource,
            "Kind": _HOLDER_KINDS[type(holder)],
            "ID": holder.id,
            "Name": holder.spec.name,
            "Reason": reason,
        }
        for holder, reason, _ in found
        if isinstance(holder, Service | Stack | PreviewGroup)
    ]


def _select_resources(view: StoreView, kind: ResourceKind, name: str) -> Iterable[str]:
    """Return the resource `name`, or all resources of the kind, in the form that `find_references` expects."""
    if kind in STORED_RESOURCE_TYPES:
        stored: Any = STORED_RESOURCE_TYPES[kind]
        return [object.id for object in ([find_object(view, stored, name)] if name else view.all(stored)) if object]
    if name:
        return [name]
    keys = {*view.sizes(Service, "uses"), *view.sizes(Service, "rollback"), *view.sizes(Stack, "rollback")}
    names = {key.partition(":")[2] for key in keys - {TEMPLATED_VOLUME_KEY} if key.startswith(f"{kind}:")}
    return sorted(names.union(view.sizes(Node, "volume")) if kind == "volume" else names)


def _image_needs(view: StoreView, query: ReferenceQuery) -> dict[str, ImageNeed]:
    return {
        candidate.name: need
        for candidate in query.candidates
        if (need := classify_image_need(view, candidate.name, ignore_pinned_tags=query.ignore_pinned_tags))
    }


def _referenced_names(view: StoreView, query: ReferenceQuery) -> list[str]:
    return [candidate.name for candidate in query.candidates if _is_referenced(view, query, candidate)]


def _is_referenced(view: StoreView, query: ReferenceQuery, candidate: PruneCandidate) -> bool:
    if query.removed_preview_id:
        return is_image_name_kept(view, candidate.name, query.removed_preview_id)
    if query.ignore_pinned_tags and "@" not in candidate.name:
        return is_tag_needed(view, unpinned_tag_key(candidate.name))
    if not candidate.service_id:
        return bool(find_references(view, query.kind, candidate.name))
    # No spec names an anonymous volume. It belongs to its service until `up -V` replaces it.
    service = find_volume_heir(view, candidate.service_id)
    if service is None or service.pending_delete:
        return can_removed_service_inherit(view, candidate.stack, candidate.service_id, candidate.spec_version)
    return can_inherit(service, candidate.service_id, candidate.spec_version)
