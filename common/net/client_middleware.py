"""Stops aiohttp from retrying a DELETE whose connection closed before the response, since the retry would report `not found`."""

from __future__ import annotations

import aiohttp


async def prevent_delete_retry(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Raise ClientConnectionError instead of retrying a DELETE that may have been received. Use as a ClientSession middleware."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:  # the request was never sent
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        if request.method == "DELETE":
            raise aiohttp.ClientConnectionError(str(error)) from error
        raise
