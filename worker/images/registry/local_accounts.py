"""Keeps the images that deploys build, which contain a project's files, from the node's unprivileged accounts.

The loopback listener has no authentication, but the kernel knows which account opened each local connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from aiohttp import web
from aiohttp.typedefs import Middleware

from common.api import http
from worker.images.registry.errors import RegistryError
from worker.images.registry.names import requested_repository
from worker.network.kernel.conntrack import TcpEnds
from worker.network.kernel.sock_diag import find_connection_owner

# Set if the request must upload a blob instead of mounting it. The specification lets a registry decline any mount.
DECLINES_MOUNT_KEY: web.RequestKey[bool] = web.RequestKey("declines_mount", bool)


def restrict_builds_to_root(has_builds: Callable[[str], Awaitable[bool]]) -> Middleware:
    @web.middleware
    async def check_account(request: web.Request, handler: http.Handler) -> web.StreamResponse:
        if "name" not in request.match_info or await _is_from_root(request):
            return await handler(request)

        for repository in {request.match_info["name"], requested_repository(request)}:
            if await has_builds(repository):
                message = f"{repository} has images that a deploy built: connect as root, or use `shoal pull`"
                raise RegistryError("DENIED", message)
        if "mount" in request.query:
            source = request.query.get("from", "")
            request[DECLINES_MOUNT_KEY] = not source or await has_builds(source)
        return await handler(request)

    return check_account


async def _is_from_root(request: web.Request) -> bool:
    client = request.get_extra_info("peername")
    server = request.get_extra_info("sockname")
    if not (client and server):
        return False
    try:
        return await asyncio.to_thread(find_connection_owner, TcpEnds(*client[:2], *server[:2])) == 0
    except OSError:  # the kernel lacks sock_diag
        return False
