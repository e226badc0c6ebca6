"""Authenticates one browser with a short-lived, single-use ticket in the dashboard URL.

Other local users can read the URL from the browser's command line. Reusing the ticket therefore fails and also revokes the first
session, so both parties are locked out, whichever came first.

The page keeps its session token in browser storage, which is scoped to this port. A cookie would be sent to every port of the host.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable

TICKET_LIFETIME = 300.0  # seconds


class DashboardBrowserAuth:
    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self.ticket = secrets.token_urlsafe(32)
        self._expires_at = clock() + TICKET_LIFETIME
        self._session_token = ""  # issued when the ticket is redeemed

    def redeem_ticket(self, ticket: str) -> str:
        """Exchange the ticket for a session token. Return "" if the ticket is wrong, expired or already used."""
        if not secrets.compare_digest(ticket.encode(), self.ticket.encode()):
            return ""
        first, self._expires_at = self._clock() < self._expires_at, 0.0
        self._session_token = secrets.token_urlsafe(32) if first else ""
        return self._session_token

    def is_valid_session(self, session: str) -> bool:
        return bool(self._session_token) and secrets.compare_digest(session.encode(), self._session_token.encode())
