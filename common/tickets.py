"""What a browser's page shows of who it is: its user's token by a header; where it can send none, as for a web socket, a ticket.

A ticket is good once, for a short time, and for the address that it was made for, whose last parameter it is: whoever reads it in a
log comes too late.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets

from aiohttp import web

TICKETS_PATH = "/shoal/v1/tickets/{key}"  # from a node's daemon to its manager, and from there to the leader
TICKET_LIFETIME = 30.0  # seconds


class TicketStore:
    """Whose they are, by their keys."""

    def __init__(self) -> None:
        self._holders: dict[str, bytes] = {}

    def add(self, key: str, holder: bytes) -> None:
        self._holders[key] = holder
        asyncio.get_running_loop().call_later(TICKET_LIFETIME, self._holders.pop, key, None)

    def redeem(self, key: str) -> bytes:
        """The holder, once; b"" where there is none (any more)."""
        return self._holders.pop(key, b"")


def new_ticket(address: str) -> tuple[str, str]:
    """A ticket for the address (path and query), and its key."""
    ticket = secrets.token_urlsafe(32)
    return ticket, _key(ticket, address)


def request_ticket_key(request: web.Request) -> str:
    """The key of the ticket that the request comes with, "" without one."""
    address, found, ticket = request.raw_path.rpartition("ticket=")
    return _key(ticket, address[:-1]) if found and request.method == "GET" else ""


def bearer_token(request: web.Request) -> str:
    """The token that the request comes with, "" without one."""
    kind, _, token = request.headers.get("Authorization", "").partition(" ")
    return token.strip() if kind.lower() == "bearer" and token.isascii() else ""


def _key(ticket: str, address: str) -> str:
    return hashlib.sha256(f"{ticket} {address}".encode(errors="surrogateescape")).hexdigest()
