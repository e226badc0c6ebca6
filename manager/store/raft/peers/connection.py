"""Manages the outbound connection to one peer: a bounded queue and a WebSocket that is opened on demand."""

from __future__ import annotations

import asyncio
import ssl
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import aiohttp
import msgspec
import structlog

from common.aio.backoff import Backoff
from common.aio.timeouts import wait_event
from common.identity.client import ManagerClient
from manager.store.raft.core import Message, Propose, encode_message
from manager.store.raft.core.messages import Append
from manager.store.raft.peers.wire import (
    MAX_FRAME_BYTES,
    PROTOCOL_VERSION,
    STREAM_PATH,
    TARGET_FRAME_BYTES,
    RaftStreamHello,
    decode_welcome,
    encode,
    pack_frame,
)

MAX_QUEUED_MESSAGES = 4096  # the oldest are dropped, which Raft tolerates
CONNECT_TIMEOUT = 1.5  # seconds, each for the connection and the handshake
LINGER_ITERATIONS = 2  # event loop iterations that a commit-only append waits for the next entry
RECONNECT_BACKOFF = 0.05, 0.8  # initial and maximum retry delay, in seconds
CONNECTION_ERRORS = (aiohttp.ClientError, OSError, TimeoutError, ssl.SSLError, msgspec.MsgspecError)

log = structlog.get_logger()


class RaftPeerConnection:
    """Sends messages to one peer. `get_handshake` returns the peer's current host:port and the handshake to send."""

    def __init__(self, client: ManagerClient, get_handshake: Callable[[], tuple[str, RaftStreamHello]]) -> None:
        self._client = client
        self._get_handshake = get_handshake
        self._queue: deque[Message] = deque()
        self._has_messages = asyncio.Event()
        self._retry = asyncio.Event()
        self._sent_hello: RaftStreamHello | None = None
        self.dropped = 0

    def send(self, message: Message) -> None:
        if len(self._queue) >= MAX_QUEUED_MESSAGES:
            self._queue.popleft()
            self.dropped += 1
        if self._queue and _supersedes(message, self._queue[-1]):
            self._queue.pop()
        self._queue.append(message)
        self._has_messages.set()

    def retry_now(self) -> None:
        """Skip the remaining backoff, because the peer is known to be up."""
        self._retry.set()

    async def run(self) -> None:
        """Connect and send queued messages until cancelled, reconnecting after failures."""
        backoff = Backoff(*RECONNECT_BACKOFF)
        while True:
            await self._has_messages.wait()
            try:
                async with self._connect() as socket:
                    backoff.reset()
                    await self._send_until_closed(socket)
            except CONNECTION_ERRORS as error:
                self._drop_stale_messages()
                log.debug(
                    "failed to connect to raft peer",
                    to=self._get_handshake()[1].to,
                    reason=str(error) or type(error).__name__,
                )
            self._retry.clear()
            if not await wait_event(backoff.delay, self._retry):
                backoff.next_delay()

    def _drop_stale_messages(self) -> None:
        """Drop queued messages, which are stale by now. Proposals are retained, because callers are waiting for them."""
        proposals = [message for message in self._queue if isinstance(message, Propose)]
        self.dropped += len(self._queue) - len(proposals)
        self._queue = deque(proposals)
        if not proposals:
            self._has_messages.clear()

    @asynccontextmanager
    async def _connect(self) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            address, hello = self._get_handshake()
            socket = await self._client.connect_websocket(address, STREAM_PATH, max_msg_size=MAX_FRAME_BYTES)
        async with socket:
            async with asyncio.timeout(CONNECT_TIMEOUT):
                await socket.send_bytes(encode(hello))
                welcome = await socket.receive()
            if welcome.type is not aiohttp.WSMsgType.BINARY:
                raise ConnectionRefusedError(
                    f"manager {hello.to} at {address} refused the connection: {welcome.extra or socket.close_code}"
                )
            if decode_welcome(welcome.data).protocol > PROTOCOL_VERSION:
                raise ConnectionRefusedError(f"manager {hello.to} at {address} requires a newer Raft protocol version")
            self._sent_hello = hello
            log.info("connected to raft peer", to=hello.to, address=address)
            yield socket

    async def _send_until_closed(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        """Send messages until the connection ends. A failure raises one of `CONNECTION_ERRORS`."""
        writer = asyncio.ensure_future(self._write(socket))
        reader = asyncio.ensure_future(socket.receive())  # only detects the close
        try:
            await asyncio.wait((writer, reader), return_when=asyncio.FIRST_COMPLETED)
        finally:
            writer.cancel()
            reader.cancel()
            await asyncio.wait((writer, reader))
        for task in (writer, reader):
            if not task.cancelled():
                task.result()

    async def _write(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        while True:
            await self._has_messages.wait()
            await self._linger()
            if self._sent_hello != self._get_handshake()[1]:
                return  # an address or incarnation changed: reconnect
            await socket.send_bytes(self._take_frame())

    async def _linger(self) -> None:
        for _ in range(LINGER_ITERATIONS):
            if not all(_is_commit_only(message) for message in self._queue):
                return
            await asyncio.sleep(0)

    def _take_frame(self) -> bytes:
        messages: list[bytes] = []
        size = 0
        while self._queue and size < TARGET_FRAME_BYTES:
            messages.append(encode_message(self._queue.popleft()))
            size += len(messages[-1])
        if not self._queue:
            self._has_messages.clear()
        return pack_frame(messages)


def _is_commit_only(message: Message) -> bool:
    return isinstance(message, Append) and not message.entries


def _supersedes(message: Message, previous: Message) -> bool:
    return (
        isinstance(message, Append)
        and isinstance(previous, Append)
        and not previous.entries
        and (message.term, message.index) == (previous.term, previous.index)
        and message.commit >= previous.commit
    )
