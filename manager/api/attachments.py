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
    AttachRequest,
    AttachResponse,
    DetachRequest,
    NetworkLookupRequest,
    NetworkLookupResponse,
    not_attachable_error,
)
from manager.api.context import Endpoints
from manager.auth.ca.authorizer import check_node_identity
from manager.scheduling.allocator.addresses import AddressAllocator
from manager.state.lookup import find_object, require_object
from manager.store.base import Change, Put, View


class AttachmentsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(attachment_api.ATTACHMENTS_PATH, self.attach),
            web.delete(attachment_api.ATTACHMENTS_PATH, self.detach),
            web.post(attachment_api.NETWORK_LOOKUP_PATH, self.look_up_network),
        ]

    async def look_up_network(self, request: web.Request) -> web.Response:
        """Look up a network for a worker that does not know it yet."""
        wish = await http.read_json(request, NetworkLookupRequest)
        network = find_object(self._context.view, Network, wish.network)
        if network is None:
            await self._context.store.barrier()
            network = require_object(self._context.view, Network, wish.network)
        return http.json_response(NetworkLookupResponse(name=network.spec.name, attachable=network.spec.attachable))

    async def attach(self, request: web.Request) -> web.Response:
        wish = await http.read_json(request, AttachRequest)
        check_node_identity(request, wish.node_id)

        def build(view: View) -> tuple[Sequence[Change], AttachResponse]:
            node = require_object(view, Node, wish.node_id)
            network = _find_attachable_network(view, wish.network)
            others = [guest for guest in node.guests if not _is_attachment(guest, wish.container_id, network.id)]
            # The container may still hold an address if its worker crashed before detaching it. Treat that address as free.
            free = AddressAllocator(view, network, but=wish.container_id)
            guest = AttachedContainer(
                container_id=wish.container_id,
                network_id=network.id,
                addresses=free.allocate_requested(wish.addresses),
                names=wish.names,
            )
            return [Put(replace(node, guests=[*others, guest]))], AttachResponse(network=network, guest=guest)

        return http.json_response(await self._context.transact(build))

    async def detach(self, request: web.Request) -> web.Response:
        """Release a container's addresses. This is idempotent."""
        gone = await http.read_json(request, DetachRequest)
        check_node_identity(request, gone.node_id)

        def build(view: View) -> tuple[Sequence[Change], None]:
            node = require_object(view, Node, gone.node_id)
            left = [guest for guest in node.guests if not _is_attachment(guest, gone.container_id, gone.network_id)]
            return [Put(replace(node, guests=left))] if left != node.guests else [], None

        return await self._commit_and_respond(build)


def _is_attachment(guest: AttachedContainer, container_id: str, network_id: str) -> bool:
    return (guest.container_id, guest.network_id) == (container_id, network_id)


def _find_attachable_network(view: View, reference: str) -> Network:
    network = find_object(view, Network, reference)
    if network is None or network.spec.driver != "overlay":
        raise NotFound(f"network {reference} not found", ("network", reference))
    if not network.spec.attachable:
        raise not_attachable_error(reference, network.spec.name)
    return network
