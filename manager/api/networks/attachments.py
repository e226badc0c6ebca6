"""Allocates and releases addresses for standalone containers on attachable overlay networks."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import NotFound
from common.model import AttachedContainer, Network, Node
from common.protocol import attachment_api
from common.protocol.attachment_api import (
    NetworkAttachRequest,
    NetworkAttachResponse,
    NetworkDetachRequest,
    NetworkLookupRequest,
    NetworkLookupResponse,
    not_attachable_error,
)
from manager.api.base import Endpoints
from manager.auth.ca.authorizer import check_node_identity
from manager.scheduling.allocator.addresses import AddressAllocator
from manager.state.lookup import find_object, require_object
from manager.store.base import Change, PutObject, StoreView


class NetworkAttachmentsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(attachment_api.ATTACHMENTS_PATH, self.attach),
            web.delete(attachment_api.ATTACHMENTS_PATH, self.detach),
            web.post(attachment_api.NETWORK_LOOKUP_PATH, self.look_up_network),
        ]

    async def look_up_network(self, request: web.Request) -> web.Response:
        """Look up a network for a worker that does not know it yet."""
        body = await http.read_json(request, NetworkLookupRequest)
        network = find_object(self._context.view, Network, body.network)
        if network is None:
            await self._context.store.barrier()
            network = require_object(self._context.view, Network, body.network)
        return http.json_response(NetworkLookupResponse(name=network.spec.name, attachable=network.spec.attachable))

    async def attach(self, request: web.Request) -> web.Response:
        body = await http.read_json(request, NetworkAttachRequest)
        check_node_identity(request, body.node_id)

        def build(view: StoreView) -> tuple[Sequence[Change], NetworkAttachResponse]:
            node = require_object(view, Node, body.node_id)
            network = _find_attachable_network(view, body.network)
            others = [
                attached
                for attached in node.attached_containers
                if not _is_attachment(attached, body.container_id, network.id)
            ]
            # The container may still hold an address if its worker crashed before detaching it. Treat that address as free.
            allocator = AddressAllocator(view, network, exclude=body.container_id)
            attached = AttachedContainer(
                container_id=body.container_id,
                network_id=network.id,
                addresses=allocator.allocate_requested(body.addresses),
                names=body.names,
            )
            return [PutObject(replace(node, attached_containers=[*others, attached]))], NetworkAttachResponse(
                network=network, container=attached
            )

        return http.json_response(await self._context.transact(build))

    async def detach(self, request: web.Request) -> web.Response:
        """Release a container's addresses. This is idempotent."""
        body = await http.read_json(request, NetworkDetachRequest)
        check_node_identity(request, body.node_id)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            node = require_object(view, Node, body.node_id)
            remaining = [
                c for c in node.attached_containers if not _is_attachment(c, body.container_id, body.network_id)
            ]
            return [
                PutObject(replace(node, attached_containers=remaining))
            ] if remaining != node.attached_containers else [], None

        return await self._commit_and_respond(build)


def _is_attachment(attached: AttachedContainer, container_id: str, network_id: str) -> bool:
    return (attached.container_id, attached.network_id) == (container_id, network_id)


def _find_attachable_network(view: StoreView, reference: str) -> Network:
    network = find_object(view, Network, reference)
    if network is None or network.spec.driver != "overlay":
        raise NotFound(f"network {reference} not found", ("network", reference))
    if not network.spec.attachable:
        raise not_attachable_error(reference, network.spec.name)
    return network
