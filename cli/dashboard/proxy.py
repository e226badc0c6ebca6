"""Forwards the dashboard's requests to the daemon, including streams and WebSockets.

A read that fails before its response is repeated once, on the manager that is selected next. A write is never repeated.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import aiohttp
from aiohttp import WSMsgType, web

from cli.api.address import Endpoint
from cli.dashboard.daemon_link import DaemonLink, Delivery
from cli.dashboard.failover import ManagerFailover, SelectEndpoint
from common.api import http
from common.api.relay import forwardable_headers, relay_response
from common.auth.tickets import WRITE_TICKET_HEADER
from common.errors import Unavailable, error_from_status
from common.version import USER_AGENT

_READ_METHODS = ("GET", "HEAD")
# These are never forwarded to the daemon.
_BROWSER_ONLY_HEADERS = ("authorization", "cookie", "origin", "referer", WRITE_TICKET_HEADER.lower())
_MAX_MESSAGE_SIZE = 1 << 20  # bytes per WebSocket message from the browser

WebSocket = web.WebSocketResponse | aiohttp.ClientWebSocketResponse


class DaemonProxy:
    def __init__(self, failover: ManagerFailover) -> None:
        self._failover = failover

    async def forward(self, request: web.Request, body: bytes | None = None, **headers: str) -> web.StreamResponse:
        """Forward a request, optionally with a different `body` and extra `headers`, and relay the response. Raises Unavailable."""
        link = await self._failover.current_link()
        if request.method not in _READ_METHODS:
            if not await link.responds():  # a write into a dead connection would have an unknown outcome
                self._failover.report_failure(link)
            return await self._send(await self._failover.current_link(), request, body, headers)

        try:
            return await self._send(link, request, body, headers)
        except Unavailable:
            if http.has_response_started(request) or request.body_exists:
                raise
            successor = await self._failover.current_link()
            if successor.endpoint.url == link.endpoint.url:
                raise
        return await self._send(successor, request, body, headers)

    async def _send(
        self, link: DaemonLink, request: web.Request, body: bytes | None, headers: dict[str, str]
    ) -> web.StreamResponse:
        delivery = Delivery()
        try:
            async with link.use():
                if request.headers.get("Upgrade", "").lower() == "websocket":
                    return await _relay_websocket(link, request)
                async with link.session.request(
                    request.method,
                    link.url(str(request.rel_url)),
                    data=body or (request.content if request.body_exists else None),
                    headers=_forwarded_headers(request) | headers | link.endpoint.auth_headers,
                    allow_redirects=False,
                    middlewares=[_prevent_write_retry],
                    trace_request_ctx=delivery,
                ) as response:
                    if response.status == Unavailable.status:
                        self._failover.report_refusal(link)
                    return await relay_response(request, response)
        except (aiohttp.ClientError, OSError) as error:
            self._failover.report_failure(link)
            if delivery.has_started and request.method not in _READ_METHODS:
                raise _unknown_outcome_error(link.endpoint) from None
            raise _unreachable_error(link.endpoint, error) from None


@asynccontextmanager
async def open_daemon_proxy(endpoint: Endpoint, select: SelectEndpoint | None = None) -> AsyncIterator[DaemonProxy]:
    """Yield a proxy to the daemon. `select` finds its successor. Raises ConnectError if the TLS files are unusable."""
    failover = ManagerFailover(endpoint, select or (lambda: endpoint))
    try:
        yield DaemonProxy(failover)
    finally:
        await failover.close()


async def _relay_websocket(link: DaemonLink, request: web.Request) -> web.StreamResponse:
    try:
        upstream = await link.session.ws_connect(
            link.url(str(request.rel_url)),
            headers=link.endpoint.auth_headers,
            max_msg_size=0,
            compress=0 if link.endpoint.path else 15,
        )
    except aiohttp.WSServerHandshakeError as error:
        # Status 200 means that this path is not a WebSocket endpoint.
        raise error_from_status(
            max(error.status, 400), f"the daemon rejected the WebSocket upgrade (status {error.status})"
        ) from None
    async with upstream:
        browser = web.WebSocketResponse(heartbeat=30, max_msg_size=_MAX_MESSAGE_SIZE, compress=False)
        await browser.prepare(request)
        relays = [asyncio.ensure_future(_copy_messages(*pair)) for pair in ((browser, upstream), (upstream, browser))]
        try:
            await asyncio.wait(relays, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for relay in relays:
                relay.cancel()
            await asyncio.gather(*relays, return_exceptions=True)
        await browser.close()
    return browser


async def _prevent_write_retry(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Replace the errors after which aiohttp would repeat a PUT or DELETE."""
    try:
        return await send(request)
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        if request.method in _READ_METHODS:
            raise
        raise aiohttp.ClientConnectionError(_describe_error(error)) from error


def _unknown_outcome_error(endpoint: Endpoint) -> Unavailable:
    return Unavailable(
        f"The connection to {endpoint.url} was lost. "
        "The outcome is unknown: check whether the change took effect before you try again."
    )


def _unreachable_error(endpoint: Endpoint, error: Exception) -> Unavailable:
    return Unavailable(f"the daemon at {endpoint.url} is unreachable: {_describe_error(error)}")


def _describe_error(error: Exception) -> str:
    return getattr(error, "strerror", None) or str(error) or "it does not respond"


def _forwarded_headers(request: web.Request) -> dict[str, str]:
    """Return the request headers without the browser-specific ones, so that the daemon sees an ordinary CLI request."""
    items = forwardable_headers(request.headers).items()
    allowed = {
        n: text for n, text in items if n.lower() not in _BROWSER_ONLY_HEADERS and not n.lower().startswith("sec-")
    }
    return allowed | {"User-Agent": USER_AGENT}


async def _copy_messages(source: WebSocket, target: WebSocket) -> None:
    with suppress(ConnectionError):
        async for message in source:
            if message.type is WSMsgType.BINARY:
                await target.send_bytes(message.data)
            elif message.type is WSMsgType.TEXT:
                await target.send_str(message.data)
