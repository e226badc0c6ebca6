"""Finds the ports in use on the local host, for early warnings: nodes report conflicts only for published ports."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from pathlib import Path

from aiohttp import web

from common.auth import caller
from common.auth.caller import DEPLOY
from common.net.tcp_sockets import read_tcp_sockets
from common.protocol import used_ports
from manager.state.services.port_conflicts import UNKNOWN_HOLDER

REDACTED_PORT_OWNER = "container of another user"  # shown to deploy users instead of the container's name
_PROC_NET_DIR = Path("/proc/self/net")


async def local_port_owners(request: web.Request) -> dict[str, str]:
    """Map each port in use ("8080/tcp") to its owner: a process, a container or the registry."""
    yielding = used_ports.parse_yielding_ports(request.headers)
    listening = await asyncio.to_thread(lambda: {*listening_tcp_ports(_PROC_NET_DIR, yielding)})
    # Admission decides about the proxy's ports, from the routes that remain after the request.
    listening -= {f"{port}/tcp" for port in used_ports.parse_proxy_ports(request.headers)}
    owners = used_ports.parse_used_ports(request.headers)
    if caller.current_caller().role == DEPLOY:
        owners = {
            port: REDACTED_PORT_OWNER if used_ports.is_port_owner_a_container(owner) else owner
            for port, owner in owners.items()
        }
    return {**dict.fromkeys(listening, UNKNOWN_HOLDER), **owners}


def listening_tcp_ports(tables: Path, yielding: Collection[int] = ()) -> Iterator[str]:
    """Return the listening TCP ports, ignoring the loopback sockets of the `yielding` ports.

    UDP is omitted because its table cannot tell other listeners from the sockets that reserve service ports.
    """
    for listener in read_tcp_sockets(tables, listening=True):
        if not (listener.local_port in yielding and listener.local_address.is_loopback):
            yield f"{listener.local_port}/tcp"
