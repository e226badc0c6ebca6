"""Identifies requests that arrived at the dashboard's domain. The listener that accepted the connection decides, never a header."""

from __future__ import annotations

from typing import NamedTuple

from aiohttp import web

from common.api.http import Handler, client_address
from common.model.dashboard_domain import DashboardDomain
from worker.api.domain.read_limit import ReadLimit


class DomainVisit(NamedTuple):
    """Describes a request to the dashboard's domain. `address` is the visitor's IP address."""

    domain: DashboardDomain
    address: str


class DomainPeerName(NamedTuple):
    """Is the peer name of each connection of the domain's listener. aiohttp takes the first item as the client's address."""

    address: str
    domain: DashboardDomain
    read_limit: ReadLimit


def find_domain_visit(request: web.BaseRequest) -> DomainVisit | None:
    """Return the visit, or None if the request arrived at another listener. The result stays the same after a disconnect."""
    peer: object = request.protocol.peername
    if not isinstance(peer, DomainPeerName):
        return None
    return DomainVisit(peer.domain, client_address(request))


def allow_body(request: web.BaseRequest, size: int) -> None:
    """Exempt `size` bytes of a body from the limit for anonymous visitors."""
    peer: object = request.protocol.peername
    if isinstance(peer, DomainPeerName):
        peer.read_limit.allow_body(size)


@web.middleware
async def lift_read_limit(request: web.Request, handler: Handler) -> web.StreamResponse:
    """End the limit for anonymous visitors on this connection. Install this after authentication."""
    peer: object = request.protocol.peername
    if isinstance(peer, DomainPeerName):
        peer.read_limit.lift()
    return await handler(request)
