"""Accepts connections on the relay's ports, picks a backend, sends the PROXY header and copies data in both directions."""

from __future__ import annotations

import asyncio
import errno
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress

from worker.network.relay.wire import IPV6_TO_IPV4, OUTSIDE_CLIENT_DSCP, RelayPortConfig

BACKLOG = 1024
CONNECT_TIMEOUT = 5.0  # seconds per backend
WILDCARD_ADDRESSES = {socket.AF_INET: "0.0.0.0", socket.AF_INET6: "::"}
_ACCEPT_RETRY_DELAY = 0.1  # seconds to wait after running out of descriptors
_LINGER_RESET = (1).to_bytes(4, "little") + bytes(4)  # SO_LINGER value that closes with RST instead of FIN
_V2_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
_V2_PROXY_COMMAND = 0x21  # version 2, command PROXY
_V2_FAMILY_CODES = {socket.AF_INET: 0x11, socket.AF_INET6: 0x21}  # address family and stream transport
_BUFFER = memoryview(bytearray(1 << 18))  # shared by all connections
_COPIES_PER_YIELD = 16  # keeps one fast connection from starving the others


class PortRelayListener:
    """Listens on one port on all host addresses. Raises OSError if the port is in use."""

    def __init__(self, number: int, port: RelayPortConfig, group: asyncio.TaskGroup) -> None:
        self.port = port
        self._group = group
        self._round_robin_index = 0
        self._sockets: list[socket.socket] = []
        try:
            for family, address in WILDCARD_ADDRESSES.items():
                if family == socket.AF_INET6 or port.version != IPV6_TO_IPV4:
                    self._sockets.append(_open_listener(family, address, number))
        except OSError:
            self._close_sockets()
            raise
        self._tasks = [group.create_task(self._accept(sock)) for sock in self._sockets]

    def can_serve(self, port: RelayPortConfig) -> bool:
        """Return whether this listener has the sockets that a new configuration needs."""
        return (port.version == IPV6_TO_IPV4) == (self.port.version == IPV6_TO_IPV4)

    def close(self) -> None:
        """Stop accepting connections. Established connections continue."""
        for task in self._tasks:
            task.cancel()
        self._close_sockets()

    def _close_sockets(self) -> None:
        for sock in self._sockets:
            sock.close()

    async def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                client, _ = await loop.sock_accept(listener)
            except OSError as error:
                if error.errno not in (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.ECONNABORTED):
                    raise
                await asyncio.sleep(_ACCEPT_RETRY_DELAY)
                continue
            self._group.create_task(self._relay(client))

    async def _relay(self, client: socket.socket) -> None:
        with client:
            client.setblocking(False)
            try:
                with await self._connect(self._choose_dscp(client)) as backend:
                    for sock in (client, backend):
                        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                    await self._send_header_and_copy(client, backend)
            except OSError:
                reset_on_close(client)

    async def _send_header_and_copy(self, client: socket.socket, backend: socket.socket) -> None:
        header = build_proxy_protocol_header(
            self.port.version, _strip_zone(client.getpeername()), _strip_zone(client.getsockname())
        )
        try:
            await asyncio.get_running_loop().sock_sendall(backend, header)
            await copy_bidirectional(client, backend)
        except* OSError:
            reset_on_close(client)
            reset_on_close(backend)

    def _choose_dscp(self, client: socket.socket) -> int:
        """Mark an outside client, unless a PROXY header names it: the application must then recognize the relay."""
        is_outside = self.port.version == IPV6_TO_IPV4 and client.getpeername()[0] != "::1"
        return OUTSIDE_CLIENT_DSCP if is_outside else 0

    async def _connect(self, dscp: int) -> socket.socket:
        """Connect to the next available backend, round-robin. Raises OSError if none accepts."""
        failure = OSError(errno.ECONNREFUSED, "no backend is available")
        for address, port in self._backends_round_robin():
            try:
                return await _connect_to_backend(address, port, self.port.sources, dscp)
            except OSError as error:
                failure = error
        raise failure

    def _backends_round_robin(self) -> Iterator[tuple[str, int]]:
        backends = self.port.backends
        self._round_robin_index += 1
        for offset in range(len(backends)):
            yield backends[(self._round_robin_index + offset) % len(backends)]


def _open_listener(family: socket.AddressFamily, address: str, port: int) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind((address, port))
        sock.listen(BACKLOG)
    except OSError:
        sock.close()
        raise
    return sock


async def _connect_to_backend(address: str, port: int, sources: list[str], dscp: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        if dscp:
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, dscp << 2)
        if local := next((source for source in sources if (":" in source) == (":" in address)), ""):
            sock.bind((local, 0))
        async with asyncio.timeout(CONNECT_TIMEOUT):
            await asyncio.get_running_loop().sock_connect(sock, (address, port))
    except BaseException as error:
        sock.close()
        if isinstance(error, TimeoutError):
            raise OSError(errno.ETIMEDOUT, "timed out connecting to backend") from None
        raise
    return sock


def _strip_zone(address: tuple[str, int]) -> tuple[str, int]:
    return address[0].partition("%")[0], address[1]


def reset_on_close(sock: socket.socket) -> None:
    with suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER_RESET)


def build_proxy_protocol_header(version: str, client: tuple[str, int], server: tuple[str, int]) -> bytes:
    """Build the PROXY protocol header (`version` is v1 or v2), as specified in HAProxy's proxy-protocol.txt.

    `client` and `server` are the source and destination (address, port), and must have the same IP version.
    """
    if version == IPV6_TO_IPV4:
        return b""
    family = socket.AF_INET6 if ":" in client[0] else socket.AF_INET
    if version == "v1":
        protocol = "TCP6" if family == socket.AF_INET6 else "TCP4"
        return f"PROXY {protocol} {client[0]} {server[0]} {client[1]} {server[1]}\r\n".encode()
    addresses = b"".join(socket.inet_pton(family, address) for address, _ in (client, server))
    body = addresses + struct.pack("!HH", client[1], server[1])
    return _V2_SIGNATURE + struct.pack("!BBH", _V2_PROXY_COMMAND, _V2_FAMILY_CODES[family], len(body)) + body


async def copy_bidirectional(left: socket.socket, right: socket.socket) -> None:
    """Copy data in both directions, propagating half-closes. On OSError, the caller must reset both connections."""
    async with asyncio.TaskGroup() as group:
        group.create_task(_copy(left, right))
        group.create_task(_copy(right, left))


async def _copy(source: socket.socket, target: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    copies = 0
    while True:
        try:
            count = source.recv_into(_BUFFER)
        except BlockingIOError:
            await _wait_readable(loop, source)
            continue
        if not count:
            break
        try:
            sent = target.send(_BUFFER[:count])
        except BlockingIOError:
            sent = 0
        if sent < count:
            await loop.sock_sendall(target, bytes(_BUFFER[sent:count]))
        elif (copies := copies + 1) % _COPIES_PER_YIELD == 0:
            await asyncio.sleep(0)
    target.shutdown(socket.SHUT_WR)


def _resolve_future(ready: asyncio.Future[None]) -> None:
    if not ready.done():
        ready.set_result(None)


async def _wait_readable(loop: asyncio.AbstractEventLoop, sock: socket.socket) -> None:
    ready: asyncio.Future[None] = loop.create_future()
    loop.add_reader(sock, _resolve_future, ready)
    try:
        await ready
    finally:
        loop.remove_reader(sock)
