"""Simulates the links between hosts, and TCP on them. A host's kernel answers even while its processes are stalled."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextvars import Context

from aiohttp import WSMessage, WSMsgType

from common.net.connect import HOST_PROBE_TIMEOUT
from tests.simulation.disturbances.processes import Process

FIRST_RETRANSMISSION = 0.2  # seconds; doubles each time
SYN_INTERVAL = 1.0  # seconds
CONNECT_TIMEOUT = 3.0  # seconds, with the one repeated SYN of a session's socket
REQUEST_POLL_INTERVAL = 0.5  # seconds

_RESET = WSMessage(WSMsgType.CLOSED, None, None)


def host_of(address: str) -> str:
    return address.partition(":")[0]


class Network:
    def __init__(self) -> None:
        self.powered_off: set[str] = set()
        self.without_address: set[str] = set()
        self._cut: set[tuple[str, str]] = set()

    def cut(self, one: str, other: str) -> None:
        self._cut |= {(one, other), (other, one)}

    def restore(self, one: str, other: str) -> None:
        self._cut -= {(one, other), (other, one)}

    def is_linked(self, one: str, other: str) -> bool:
        return (one, other) not in self._cut and one not in self.powered_off and other not in self.powered_off

    async def probe(self, source: str, address: str) -> bool:
        """Stand in for `is_host_reachable`."""
        if self.is_linked(source, host_of(address)):
            return True
        await asyncio.sleep(HOST_PROBE_TIMEOUT)
        return False

    async def handshake(self, source: str, target: str) -> None:
        """Raises TimeoutError if the host does not answer."""
        if not self.is_linked(source, target):
            await asyncio.sleep(SYN_INTERVAL)
        if not self.is_linked(source, target):
            await asyncio.sleep(CONNECT_TIMEOUT - SYN_INTERVAL)
            raise TimeoutError

    async def reach(self, source: str, target: Process, timeout: float) -> None:
        """Wait until the process would handle a request, which the caller then does for it. Raises OSError."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout
        while target.is_stalled or not self.is_linked(source, target.host):
            if loop.time() >= deadline:
                raise TimeoutError
            await asyncio.sleep(REQUEST_POLL_INTERVAL)
        if not target.is_alive:
            raise ConnectionRefusedError

    def open_socket_pair(self, client: str, server: str) -> tuple[WebSocket, WebSocket]:
        near = WebSocket(self, client)
        far = WebSocket(self, server)
        near.peer = far
        far.peer = near
        return near, far


class WebSocket:
    """Implements what sessions use of aiohttp's WebSockets. Frames on a cut link are retransmitted with TCP's backoff."""

    peer: WebSocket

    def __init__(self, network: Network, host: str) -> None:
        self._network = network
        self._host = host
        self._is_closed = False
        self._unsent: list[WSMessage] = []
        self._received: deque[WSMessage] = deque()
        self._receiver: asyncio.Future[None] | None = None

    def get_extra_info(self, name: str) -> None:
        return None

    async def send_bytes(self, data: bytes) -> None:
        if self._is_closed:
            raise ConnectionResetError("the connection is closed")
        self._unsent.append(WSMessage(WSMsgType.BINARY, data, None))
        if len(self._unsent) == 1:
            self._transmit(FIRST_RETRANSMISSION)

    def _transmit(self, backoff: float) -> None:
        if self._is_closed:
            return
        if not self._network.is_linked(self._host, self.peer._host):
            asyncio.get_running_loop().call_later(backoff, self._transmit, 2 * backoff, context=Context())
            return

        for frame in self._unsent:
            self.peer._deliver(frame)
        self._unsent.clear()
        if self.peer._is_closed:
            self._deliver(_RESET)

    def _deliver(self, frame: WSMessage) -> None:
        self._received.append(frame)
        if self._receiver is not None and not self._receiver.done():
            self._receiver.set_result(None)

    async def receive(self, timeout: float | None = None) -> WSMessage:
        """The timeout is not needed, because a client sends its first message as it connects."""
        while not self._received:
            self._receiver = asyncio.get_running_loop().create_future()
            await self._receiver
        return self._received.popleft()

    async def __aiter__(self) -> AsyncIterator[WSMessage]:
        while (frame := await self.receive()).type is WSMsgType.BINARY:
            yield frame

    async def close(self, *, code: int = 0, message: bytes = b"") -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self._deliver(_RESET)
        if self._network.is_linked(self._host, self.peer._host):
            self.peer._deliver(WSMessage(WSMsgType.CLOSE, code, message.decode(errors="replace")))
