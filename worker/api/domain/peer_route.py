"""Accepts the visitors' connections that other nodes relay to this manager's peer port.

The route passes bytes to the domain's TLS listener and nothing else, so the calling node's identity grants nothing in the API.
"""

from __future__ import annotations

from contextlib import suppress

from aiohttp import web

from common.api import http
from common.api.anonymous_budget import running_loop_budget, source_of_address
from common.errors import Forbidden, InvalidArgument, NotFound, Unavailable
from common.identity.tls import PeerIdentity
from common.net.keepalive import enable_keepalive
from worker.api.domain.addresses import normalize_address
from worker.api.domain.listener import DomainListener
from worker.api.transport.tunnel_stream import CHUNK_SIZE, WebSocketTunnelStream, abort_on_disconnect
from worker.membership.manager_api import LocalManagerClient
from worker.peers.server import PeerRoute

# A WebSocket for one connection. "address" is the visitor's. With "outage", a manager without a quorum accepts it too.
VISITOR_TUNNEL_PATH = "/shoal/v1/domain-tunnel"
MAX_MESSAGE_SIZE = 2 * CHUNK_SIZE  # bytes
TUNNEL_COST = 0.004  # seconds of the anonymous budget at each end, for the TLS handshake and the relay


def visitor_tunnel_route(listener: DomainListener, manager: LocalManagerClient) -> PeerRoute:
    async def accept(request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
        address = normalize_address(request.query.get("address", ""))
        if not address:
            raise InvalidArgument("the parameter 'address' must be the visitor's IP address")
        await running_loop_budget().wait_for_turn(source_of_address(address), TUNNEL_COST)

        is_outage = listener.can_report_outage and http.query_bool(request, "outage")
        if listener.is_serving:
            await _require_member(manager, peer.node_id)
        elif not is_outage:
            raise Unavailable("this node does not serve the dashboard's domain: connect to another manager")

        websocket = web.WebSocketResponse(compress=False, max_msg_size=MAX_MESSAGE_SIZE, timeout=1.0)
        await websocket.prepare(request)
        connection = request.get_extra_info("socket")
        with suppress(ConnectionError):
            async with abort_on_disconnect(connection):
                enable_keepalive(connection)
                await listener.serve(WebSocketTunnelStream(websocket), address, is_outage=is_outage)
                await websocket.close()
                return websocket
        if request.transport is not None:
            request.transport.abort()  # an orderly close would wait for a visitor that does not read
        return websocket

    return PeerRoute("GET", VISITOR_TUNNEL_PATH, accept)


async def _require_member(manager: LocalManagerClient, node_id: str) -> None:
    """The peer port knows only of recent removals. The lookup also fails if this manager has just lost its quorum."""
    try:
        await manager.call("GET", f"/nodes/{node_id}", wait=False)
    except NotFound:
        raise Forbidden(f"node {node_id} is not a member of this cluster", ("node", node_id)) from None
