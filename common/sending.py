"""How requests are passed on: aiohttp repeats a DELETE whose connection ends before the answer, and then what it removed is "not found"."""

from __future__ import annotations

import aiohttp


async def no_delete_retry(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """A middleware for aiohttp.ClientSession: a DELETE that may have been heard fails with a ClientConnectionError."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:  # nobody was there to hear it
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        if request.method == "DELETE":
            raise aiohttp.ClientConnectionError(str(error)) from error
        raise
