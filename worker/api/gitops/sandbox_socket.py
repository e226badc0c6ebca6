"""Serves the API to the sandboxed processes that deploy followed repositories, each with the permissions of its stack's user."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from aiohttp import web
from aiohttp.typedefs import Middleware

from common.api import http
from common.auth import caller
from common.auth.caller import Caller
from common.errors import Unauthorized
from common.protocol.checkout_job import SANDBOX_USER_ID
from worker.api.access.auth import authorize_route, read_peer_credentials
from worker.builder.unattended import mark_unattended


class SandboxSocket:
    """Identifies a client by its process ID, and rejects every process that has not been admitted."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._callers: dict[int, Caller] = {}

    async def listen(self, runner: web.AppRunner) -> None:
        self.path.unlink(missing_ok=True)
        await http.listen_unix(runner, self.path)

    @contextmanager
    def admit(self, pid: int, identity: Caller) -> Iterator[None]:
        os.chown(self.path, SANDBOX_USER_ID, -1)
        self._callers[pid] = identity
        try:
            yield
        finally:
            del self._callers[pid]

    def authenticate_before(self, authenticate_others: Middleware) -> Middleware:
        """Return a middleware that authenticates this socket's clients, and passes the others on."""

        @web.middleware
        async def authenticate(request: web.Request, handler: http.Handler) -> web.StreamResponse:
            address = request.get_extra_info("sockname")
            if address is None:
                raise Unauthorized("the connection closed before its client was identified")
            if address != str(self.path):
                return await authenticate_others(request, handler)

            identity = self._callers.get(read_peer_credentials(request.get_extra_info("socket")).pid)
            if identity is None:
                raise Unauthorized(f"{self.path} serves only the builds of followed stacks: use the API socket")
            caller.set_caller(identity)
            authorize_route(request, identity)
            mark_unattended()
            return await handler(request)

        return authenticate
