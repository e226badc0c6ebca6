"""Limits what anonymous clients can cause in the audit log and at the identity provider.

A credential is always checked first, so a valid one is never refused, even from an address that is over the limit.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary

import structlog
from aiohttp import web

from common.api import http
from common.api.anonymous_budget import source_of_address
from common.api.http_connection import is_anonymous
from common.auth import caller, tickets
from common.errors import ShoalError, Unauthorized
from common.reasons import ERROR_CODE_HEADER, ErrorCode
from common.web.dashboard import SIGN_IN_PATH
from worker.api.domain.visit import find_domain_visit
from worker.api.http import SKIP_AUDIT_KEY

FAILURE_WINDOW = 60.0  # seconds
MAX_FAILURES_PER_SOURCE = 10  # per window
MAX_FAILURES = 300  # per window, of all sources; this bounds the table
PROVIDER_FAILURE_PAUSE = 1.0  # seconds by which the response to a failed single sign-on is delayed

log = structlog.get_logger()


class FailedSignInLimit:
    """Counts the requests that fail without an authenticated user, in fixed windows."""

    def __init__(self) -> None:
        self._failures: Counter[str] = Counter()  # by source
        self._total = 0
        self._window_end = -math.inf
        self._has_warned = False

    def admit_failure(self, source: str, now: float) -> bool:
        """Count a failure, or return False if it is over the limit."""
        if now >= self._window_end:
            self._failures.clear()
            self._total = 0
            self._window_end = now + FAILURE_WINDOW
            self._has_warned = False
        if self._failures[source] >= MAX_FAILURES_PER_SOURCE or self._total >= MAX_FAILURES:
            return False
        self._failures[source] += 1
        self._total += 1
        return True

    @web.middleware
    async def limit_failures(self, request: web.Request, handler: http.Handler) -> web.StreamResponse:
        """Keep failures over the limit out of the audit log, and at the domain answer those of a credential with status 429.

        Install this outside the middleware that turns errors into responses.
        """
        at_domain = find_domain_visit(request) is not None
        if not (at_domain or is_anonymous(request)):
            return await handler(request)

        caller.set_caller(caller.DAEMON)  # the previous request on this connection may have been a user's
        response = await handler(request)
        if response.status < 400 or caller.current_caller() != caller.DAEMON:
            return response

        now = asyncio.get_running_loop().time()
        address = http.client_address(request)  # only now, because the handler resolves trusted proxies
        if self.admit_failure(source_of_address(address), now):
            return response

        request[SKIP_AUDIT_KEY] = True
        self._warn_once(address)
        if at_domain and response.status == Unauthorized.status and _has_credential(request):
            return _too_many_failures(math.ceil(self._window_end - now))
        return response

    def _warn_once(self, address: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning("too many failed sign-ins, not auditing all", address=address)


class ProviderQueue:
    """Lets each source redeem one code at a time, and delays the response to a failure.

    Only the provider knows whether a code is valid. The delay holds up no other code, which could expire behind a flood.
    """

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()  # of sources with an open request

    @asynccontextmanager
    async def take_turn(self, request: web.Request, address: str) -> AsyncIterator[None]:
        lock = self._locks.setdefault(source_of_address(address), asyncio.Lock())
        async with http.interrupt_on_disconnect(request):
            await lock.acquire()
        try:
            try:
                yield
            finally:
                lock.release()
        except ShoalError:
            await asyncio.sleep(PROVIDER_FAILURE_PAUSE)
            raise


def _has_credential(request: web.Request) -> bool:
    return bool(
        tickets.bearer_token(request) or tickets.ticket_key_from_request(request) or request.path == SIGN_IN_PATH
    )


def _too_many_failures(retry_after: int) -> web.Response:
    message = "too many failed sign-ins: this credential is invalid or has expired too. A valid one is still accepted"
    response = http.json_response({"message": message}, 429)
    response.headers[ERROR_CODE_HEADER] = str(ErrorCode.TOO_MANY_FAILED_SIGN_INS)
    response.headers["Retry-After"] = str(retry_after)
    response.force_close()
    return response
