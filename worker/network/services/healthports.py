"""Serves health ports, which an external load balancer polls to decide whether to route a policy=local service to this node.

    GET / → 200, or 503 without local tasks: {"service": {"id": …, "name": …}, "localEndpoints": 2}

This matches healthCheckNodePort in Kubernetes. A health port is as public as the published port, so it reveals only the service's
identity and local task count, and it limits request size, duration and concurrency. It does not respond while the daemon is down.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Mapping
from contextlib import suppress

import msgspec
import structlog

from common.api.anonymous_budget import AnonymousConnections, running_loop_budget, source_of_transport
from worker.network.firewall.ports import WILDCARD_ADDRESSES
from worker.network.services.service_ports import HealthPortStatus

MAX_CONNECTIONS = 500  # of all ports
REQUEST_TIMEOUT = 5.0  # seconds
MAX_REQUEST_SIZE = 8192  # bytes
_REQUEST_COST = 0.0005  # seconds of the anonymous budget

log = structlog.get_logger()


class HealthPortServer:
    def __init__(self) -> None:
        self._health: dict[int, HealthPortStatus] = {}
        self._servers: dict[int, list[asyncio.Server]] = {}
        self._connections = AnonymousConnections(MAX_CONNECTIONS)

    async def set_ports(self, desired: Mapping[int, HealthPortStatus]) -> None:
        """Listen on exactly these ports. A port that another process occupies is retried on every call."""
        self._health = {**desired}
        for port in [port for port in self._servers if port not in desired]:
            self._close(port)
        for port in desired:
            if port not in self._servers:
                await self._listen(port)

    async def _listen(self, port: int) -> None:
        servers: list[asyncio.Server] = []
        try:
            for version, address in WILDCARD_ADDRESSES.items():
                family = socket.AF_INET if version == 4 else socket.AF_INET6
                servers.append(
                    await asyncio.start_server(
                        lambda reader, writer: self._serve(port, reader, writer),
                        address,
                        port,
                        family=family,
                        limit=MAX_REQUEST_SIZE,
                    )
                )
        except OSError as error:
            log.warning("failed to listen on health port", port=port, error=error.strerror)
            for server in servers:
                server.close()
        else:
            self._servers[port] = servers

    async def _serve(self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source = source_of_transport(writer.transport)
        self._connections.add(source, writer.transport.abort)
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT):
                head = await reader.readuntil(b"\r\n\r\n")
                await running_loop_budget().wait_for_turn(source, _REQUEST_COST)
                writer.write(build_health_response(head, self._health.get(port)))
                await writer.drain()
        except (TimeoutError, OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
            pass
        finally:
            self._connections.discard(source, writer.transport.abort)
            writer.close()
            with suppress(OSError, TimeoutError):
                async with asyncio.timeout(REQUEST_TIMEOUT):
                    await writer.wait_closed()

    def _close(self, port: int) -> None:
        for server in self._servers.pop(port, ()):
            server.close()

    def close(self) -> None:
        for port in [*self._servers]:
            self._close(port)


def build_health_response(request_head: bytes, health: HealthPortStatus | None) -> bytes:
    method = request_head.split(b" ", 1)[0]
    if method not in (b"GET", b"HEAD"):
        return b"HTTP/1.1 405 Method Not Allowed\r\nAllow: GET, HEAD\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    service = {"id": health.service_id, "name": health.service_name} if health else {}
    tasks = health.tasks if health else 0
    body = msgspec.json.encode({"service": service, "localEndpoints": tasks}) + b"\n"
    status = b"200 OK" if tasks else b"503 Service Unavailable"
    head = (
        b"HTTP/1.1 %b\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n"
        b"X-Load-Balancing-Endpoint-Weight: %d\r\n\r\n" % (status, len(body), tasks)
    )
    return head if method == b"HEAD" else head + body
