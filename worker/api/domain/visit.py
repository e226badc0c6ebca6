"""Identifies requests that arrived at the dashboard's domain. The listener that accepted the connection decides, never a header."""

from __future__ import annotations

from typing import NamedTuple

from aiohttp import web

from common.api.http import client_address
from common.model.dashboard_domain import DashboardDomain


class DomainVisit(NamedTuple):
    """Describes a request to the dashboard's domain. `address` is the visitor's IP address."""

    domain: DashboardDomain
    address: str


class DomainPeerName(NamedTuple):
    """Is the peer name of each connection of the domain's listener. aiohttp takes the first item as the client's address.

    `is_outage` marks a connection that was accepted only to report that no manager has a quorum.
    """

    address: str
    domain: DashboardDomain
    is_outage: bool = False


def find_domain_visit(request: web.BaseRequest) -> DomainVisit | None:
    """Return the visit, or None if the request arrived at another listener. The result stays the same after a disconnect."""
    peer: object = request.protocol.peername
    if not isinstance(peer, DomainPeerName):
        return None
    return DomainVisit(peer.domain, client_address(request))


def is_outage_visit(request: web.BaseRequest) -> bool:
    peer: object = request.protocol.peername
    return isinstance(peer, DomainPeerName) and peer.is_outage
