"""Keeps the registry's loopback address from the node's unprivileged accounts, which could otherwise replace a service's image.

The listener has no authentication, but the kernel knows which account opened each local connection. Root has full access. So has
the group of the API's socket, except to the images that deploys build: they contain a project's files, and a container on the
host's network can have a member's UID by chance.
"""

from __future__ import annotations

import asyncio
import os
import pwd
from collections.abc import Awaitable, Callable

from aiohttp import web
from aiohttp.typedefs import Middleware

from common.api import http
from common.settings import group_id
from worker.images.registry.errors import RegistryError
from worker.images.registry.names import requested_repository
from worker.network.kernel.conntrack import TcpEnds
from worker.network.kernel.sock_diag import find_connection_owner

# Set if the request must upload a blob instead of mounting it. The specification lets a registry decline any mount.
DECLINES_MOUNT_KEY: web.RequestKey[bool] = web.RequestKey("declines_mount", bool)


def restrict_local_accounts(group: str, has_builds: Callable[[str], Awaitable[bool]]) -> Middleware:
    @web.middleware
    async def check_account(request: web.Request, handler: http.Handler) -> web.StreamResponse:
        if request.path.rstrip("/") == "/v2":
            return await handler(request)  # clients report an error of this version check as a missing registry
        uid = await _find_client_uid(request)
        if uid == 0:
            return await handler(request)

        if uid is None or not await asyncio.to_thread(_is_member, uid, group):
            accounts = f"root and the group {group}" if group else "root"
            raise RegistryError("DENIED", f"only {accounts} can use the registry on a loopback address")
        if "name" not in request.match_info:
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


async def _find_client_uid(request: web.Request) -> int | None:
    client = request.get_extra_info("peername")
    server = request.get_extra_info("sockname")
    if not (client and server):
        return None
    return await asyncio.to_thread(find_connection_owner, TcpEnds(*client[:2], *server[:2]))


def _is_member(uid: int, group: str) -> bool:
    """This blocks, because accounts can come from a directory service."""
    try:
        account = pwd.getpwuid(uid)
    except KeyError:
        return False
    return group_id(group) in os.getgrouplist(account.pw_name, account.pw_gid)
