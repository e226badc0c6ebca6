"""Who may use this server: a browser that came by an address which is good once, and for a short time.

Whoever else sees that address (it is on the browser's command line) comes too late; or first, and then the second visit throws both out.
The page keeps its session's token in the browser's storage for this port alone, where cookies would go to all ports of the machine.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable

TICKET_LIFETIME = 300.0  # seconds


class BrowserAuth:
    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self.ticket = secrets.token_urlsafe(32)
        self._expires_at = clock() + TICKET_LIFETIME
        self._session_token = ""  # of who came by the ticket

    def redeem_ticket(self, ticket: str) -> str:
        """The token of the new session, "" where the ticket is not good (any more)."""
        if not secrets.compare_digest(ticket.encode(), self.ticket.encode()):
            return ""
        first, self._expires_at = self._clock() < self._expires_at, 0.0
        self._session_token = secrets.token_urlsafe(32) if first else ""
        return self._session_token

    def is_valid_session(self, session: str) -> bool:
        return bool(self._session_token) and secrets.compare_digest(session.encode(), self._session_token.encode())
