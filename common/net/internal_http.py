"""Creates the HTTP clients for the cluster's own processes, tasks and store. They never use a proxy and store no cookies."""

from __future__ import annotations

from typing import Any

import aiohttp


def create_internal_session(
    connector: aiohttp.BaseConnector, *, connect_timeout: float | None = None, **options: Any
) -> aiohttp.ClientSession:
    """Create a session that owns `connector`. Only connecting has a timeout, so limit each request with `asyncio.timeout`."""
    return aiohttp.ClientSession(
        connector=connector,
        timeout=aiohttp.ClientTimeout(sock_connect=connect_timeout),
        cookie_jar=aiohttp.DummyCookieJar(),
        middlewares=[_prevent_delete_retry],
        **options,
    )


async def _prevent_delete_retry(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Raise ClientConnectionError instead of retrying a DELETE that may have been received, since a retry would report `not found`."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:  # the request was never sent
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        if request.method == "DELETE":
            raise aiohttp.ClientConnectionError(str(error)) from error
        raise
