"""Lets aiohttp reach a daemon through SSH tunnels."""

from __future__ import annotations

import asyncio
from typing import Any

import aiohttp
from aiohttp.client_proto import ResponseHandler

from cli.api.address import Endpoint
from cli.api.connect import connect_to_daemon
from cli.api.connection import DaemonConnection
from cli.api.errors import CliError


class SshConnector(aiohttp.BaseConnector):
    """Opens one tunnel for each pooled connection."""

    def __init__(self, endpoint: Endpoint) -> None:
        super().__init__(limit=0)
        self._endpoint = endpoint

    async def _create_connection(self, req: aiohttp.ClientRequest, traces: Any, timeout: Any) -> ResponseHandler:
        loop = asyncio.get_running_loop()
        try:
            tunnel = await asyncio.to_thread(connect_to_daemon, self._endpoint)
        except CliError as error:
            raise aiohttp.ClientConnectionError(error.message) from None
        _, handler = await loop.create_connection(lambda: _TunnelResponseHandler(loop, tunnel), sock=tunnel.sock)
        return handler


class _TunnelResponseHandler(ResponseHandler):
    """Closes the tunnel when its connection closes."""

    def __init__(self, loop: asyncio.AbstractEventLoop, tunnel: DaemonConnection) -> None:
        super().__init__(loop)
        self._tunnel = tunnel

    def connection_lost(self, exc: BaseException | None) -> None:
        super().connection_lost(exc)
        self._loop.call_soon(self._tunnel.close)  # after the transport has released the socket
