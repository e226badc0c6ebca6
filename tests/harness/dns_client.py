"""Queries the embedded resolver from inside a sandbox."""

import asyncio
import os
import socket
import struct
from contextlib import suppress
from pathlib import Path

from tests.harness.netns import socket_in
from worker.network.resolver import wire as dns_wire
from worker.network.resolver.wire import PTR, A

RESEND_DELAY = 5.0  # seconds before the client resends a query


def build_query(name: str, kind: int = A) -> bytes:
    labels = b"".join(bytes((len(part),)) + part.encode() for part in name.split("."))
    return os.urandom(2) + struct.pack(">5H", 0x0100, 1, 0, 0, 0) + labels + b"\0" + struct.pack(">HH", kind, 1)


def parse_response(response: bytes) -> tuple[int, list[str]]:
    """Return the rcode and the addresses or names in a response whose record names all point to the question."""
    count = struct.unpack_from(">H", response, 6)[0]
    _, offset = dns_wire._parse_name(response, 12)
    offset, records = offset + 4, []
    for _ in range(count):
        kind, _, _, size = struct.unpack_from(">HHIH", response, offset + 2)
        data = response[offset + 12 : offset + 12 + size]
        family = socket.AF_INET if kind == A else socket.AF_INET6
        records.append(dns_wire._parse_name(data, 0)[0] if kind == PTR else socket.inet_ntop(family, data))
        offset += 12 + size
    return response[3] & 15, records


async def dns_lookup(path: Path, name: str, kind: int = A, *, timeout: float = 30) -> tuple[int, list[str]]:
    return parse_response(await query_udp(path, build_query(name, kind), timeout=timeout))


async def query_udp(path: Path, data: bytes, *, timeout: float = 30) -> bytes:
    loop = asyncio.get_running_loop()
    with socket_in(path, udp=True) as sock:
        await loop.sock_connect(sock, ("127.0.0.11", 53))
        async with asyncio.timeout(timeout):
            while True:  # retry like any client, since datagrams may be lost
                await loop.sock_sendall(sock, data)
                await asyncio.sleep(0)
                with suppress(TimeoutError, ConnectionRefusedError):
                    async with asyncio.timeout(RESEND_DELAY):
                        return await loop.sock_recv(sock, 65535)
