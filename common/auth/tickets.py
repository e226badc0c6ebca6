"""Authenticates browser requests by a bearer token, or by a ticket if headers cannot be set, as for WebSockets.

A ticket is the last query parameter of a URL. It is single-use, short-lived and bound to that URL, so a ticket leaked to a log is
useless.

The dashboard also sends a ticket with each write, in addition to its token. Browsers silently resend a request of any method if a
reused connection closes before the response, possibly to another manager. The copy then has a used ticket, and is not executed.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets

from aiohttp import web

from common.errors import Unavailable

TICKETS_PATH = "/shoal/v1/tickets/{key}"  # a daemon calls its manager, which forwards to the leader
TICKET_LIFETIME = 30.0  # seconds
MAX_TICKETS_PER_HOLDER = 1000
WRITE_TICKET_HEADER = "Shoal-Write-Ticket"
_WRITE_TICKET_TARGET = "write"  # takes the place of the URL, so such a ticket authenticates nothing


class AuthTicketStore:
    """Maps the keys of unexpired tickets to their holders. A holder with too many loses their oldest."""

    def __init__(self) -> None:
        self._holders: dict[str, bytes] = {}
        self._expiry_timers: dict[bytes, dict[str, asyncio.TimerHandle]] = {}  # by holder and key, oldest first

    def add(self, key: str, holder: bytes) -> None:
        self.redeem(key)
        self._holders[key] = holder
        timers = self._expiry_timers.setdefault(holder, {})
        timers[key] = asyncio.get_running_loop().call_later(TICKET_LIFETIME, self.redeem, key)
        if len(timers) > MAX_TICKETS_PER_HOLDER:
            self.redeem(next(iter(timers)))

    def redeem(self, key: str) -> bytes:
        """Consume a ticket and return its holder, or empty bytes if it is unknown, used or expired."""
        holder = self._holders.pop(key, None)
        if holder is None:
            return b""

        timers = self._expiry_timers[holder]
        timers.pop(key).cancel()
        if not timers:
            del self._expiry_timers[holder]
        return holder


def new_auth_ticket(url: str) -> tuple[str, str]:
    """Return a new ticket for the URL (path and query), and its key."""
    ticket = secrets.token_urlsafe(32)
    return ticket, _key(ticket, url)


def ticket_key_from_request(request: web.Request) -> str:
    url, separator, ticket = request.raw_path.rpartition("ticket=")
    return _key(ticket, url[:-1]) if separator and request.method == "GET" else ""


def write_ticket_key(request: web.Request) -> str:
    ticket = request.headers.get(WRITE_TICKET_HEADER)
    return _key(ticket, _WRITE_TICKET_TARGET) if ticket else ""


def repeated_write_error() -> Unavailable:
    return Unavailable(
        "The connection was lost. The outcome is unknown: check whether the change took effect before you try again."
    )


def bearer_token(request: web.Request) -> str:
    scheme, _, token = request.headers.get("Authorization", "").partition(" ")
    return token.strip() if scheme.lower() == "bearer" and token.isascii() else ""


def _key(ticket: str, url: str) -> str:
    return hashlib.sha256(f"{ticket} {url}".encode(errors="surrogateescape")).hexdigest()
