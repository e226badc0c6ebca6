"""Implements a member's Raft transport: outbound connections to its peers, and the endpoints that accept theirs."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
import msgspec
import structlog
from aiohttp import web

from common.aio.keyed_tasks import KeyedTasks
from common.api import http
from common.errors import Conflict, Forbidden, InvalidArgument, ShoalError, Unavailable
from common.identity.client import ManagerClient, RequestTimeout
from manager.store.raft.core import InstallSnapshot, Message, RaftMemberConfig
from manager.store.raft.peers.connection import CONNECT_TIMEOUT, CONNECTION_ERRORS, RaftPeerConnection
from manager.store.raft.peers.wire import (
    MAX_FRAME_BYTES,
    MIN_PROTOCOL_VERSION,
    PROTOCOL_VERSION,
    SNAPSHOT_PATH,
    STREAM_PATH,
    RaftStreamHello,
    RaftStreamWelcome,
    SnapshotStreamHeader,
    decode_head,
    decode_hello,
    encode,
    unpack_frame,
)

SNAPSHOT_STALL_TIMEOUT = 30.0  # seconds without progress
PING_INTERVAL = 5.0  # seconds of inactivity before a ping
CLOSE_TIMEOUT = 1.0  # seconds for the peer to close its end
TCP_USER_TIMEOUT_MS = 3000  # how long sent data may stay unacknowledged
CLOSE_CODE_REFUSED = 4403

replace = msgspec.structs.replace
log = structlog.get_logger()


class RaftTransportResources(msgspec.Struct, frozen=True):
    """Holds the resources that exist only while the transport is running."""

    incarnation: str
    deliver: Callable[[Message], None]
    on_disconnect: Callable[[str], None]
    client: ManagerClient
    group: asyncio.TaskGroup


class RaftTransportStats(msgspec.Struct):
    """Counts messages. `unknown` had an unknown type, `refused` includes rejected streams, and `dropped` were discarded from a queue."""

    unknown: int = 0
    refused: int = 0
    dropped: int = 0
    sent: int = 0
    received: int = 0


class RaftPeerTransport:
    """Implements `RaftTransport`. `context` returns the client TLS context, and `identify` authenticates a request's sender."""

    def __init__(
        self,
        member: str,
        address: str,
        *,
        context: Callable[[], ssl.SSLContext],
        identify: Callable[[web.Request], str | None],
    ) -> None:
        self._member = member
        self._address = address
        self._context = context
        self._identify = identify
        self._runtime: RaftTransportResources | None = None
        self._connections: dict[str, RaftPeerConnection] = {}
        self._connection_tasks = KeyedTasks[str]("raft connection to", lambda id: self._connections[id].run())
        self._endpoints: dict[str, tuple[str, str]] = {}  # member → latest (address, incarnation)
        self._config = RaftMemberConfig()
        self._streams: dict[web.WebSocketResponse, str] = {}  # inbound stream → sender
        self._refusals: dict[str, str] = {}  # sender → last rejection reason
        self._stats = RaftTransportStats()

    def routes(self) -> list[web.RouteDef]:
        return [web.get(STREAM_PATH, self._handle_stream), web.post(SNAPSHOT_PATH, self._handle_snapshot)]

    @property
    def stats(self) -> RaftTransportStats:
        return replace(
            self._stats, dropped=self._stats.dropped + sum(conn.dropped for conn in self._connections.values())
        )

    @property
    def peer_addresses(self) -> list[str]:
        """Return the addresses of the other members, and of managers that have tried to connect."""
        return [address for id, (address, _) in self._endpoints.items() if address and id != self._member]

    def learn_address(self, id: str, address: str) -> None:
        """Record the address that manager `id` has reported for itself. The incarnation that is expected there stays."""
        _, incarnation = self._endpoints.get(id, ("", ""))
        if address:
            self._endpoints[id] = address, incarnation

    # -- RaftTransport

    @asynccontextmanager
    async def run(
        self, incarnation: str, deliver: Callable[[Message], None], lost: Callable[[str], None]
    ) -> AsyncIterator[None]:
        async with ManagerClient(self._context, _create_socket) as client, asyncio.TaskGroup() as group:
            self._runtime = RaftTransportResources(incarnation, deliver, lost, client, group)
            try:
                yield
            finally:
                self._runtime = None
                for id in list(self._connections):
                    self._close_connection(id)
                for stream in list(self._streams):
                    await stream.close()

    def update_members(self, config: RaftMemberConfig) -> None:
        connected = set(self._streams.values())
        for id in config.members:
            endpoint = _configured_endpoint(config, id)
            # A connected peer's handshake takes precedence, because a member that is catching up replays outdated configurations.
            if endpoint != _configured_endpoint(self._config, id) and id not in connected:
                self._endpoints[id] = endpoint
        removed = set(self._config.members) - set(config.members)
        for stream in [stream for stream, sender in self._streams.items() if sender in removed]:
            self._require_runtime().group.create_task(_close(stream))
        self._config = config
        for id in self._connections.keys() - set(config.members):
            self._close_connection(id)

    def send(self, message: Message) -> None:
        conn = self._connections.get(message.to) or self._open_connection(message.to)
        conn.send(message)
        self._stats.sent += 1

    async def send_snapshot(self, message: InstallSnapshot, data: Iterator[bytes]) -> None:
        runtime, (address, hello) = self._require_runtime(), self._build_handshake(message.to)
        head = encode(SnapshotStreamHeader(hello, message))

        async def body() -> AsyncIterator[bytes]:
            yield len(head).to_bytes(4, "big") + head
            while (chunk := await asyncio.to_thread(next, data, None)) is not None:
                timeout.reschedule(asyncio.get_running_loop().time() + SNAPSHOT_STALL_TIMEOUT)
                yield chunk

        try:
            async with asyncio.timeout(SNAPSHOT_STALL_TIMEOUT) as timeout:
                async with runtime.client.request(
                    "POST", address, SNAPSHOT_PATH, RequestTimeout(None, CONNECT_TIMEOUT), data=body()
                ) as response:
                    if response.status != 200:
                        raise Unavailable(
                            f"manager {message.to} at {address} rejected the snapshot: {await response.text()}"
                        )
        except CONNECTION_ERRORS as error:
            raise Unavailable(f"failed to send snapshot to manager {message.to} at {address}: {error}") from error

    # -- outbound connections

    def _open_connection(self, id: str) -> RaftPeerConnection:
        runtime = self._require_runtime()
        self._connections[id] = RaftPeerConnection(runtime.client, lambda: self._build_handshake(id))
        self._connection_tasks.start(runtime.group, id)
        return self._connections[id]

    def _close_connection(self, id: str) -> None:
        self._connection_tasks.cancel(id)
        self._stats.dropped += self._connections.pop(id).dropped

    def _build_handshake(self, id: str) -> tuple[str, RaftStreamHello]:
        address, incarnation = self._endpoints.get(id, ("", ""))
        local = self._runtime.incarnation if self._runtime else ""
        return address, RaftStreamHello(self._member, local, self._address, id, incarnation)

    def _require_runtime(self) -> RaftTransportResources:
        if self._runtime is None:
            raise Unavailable(f"manager {self._member} is starting or stopping: try again shortly")
        return self._runtime

    # -- endpoints

    async def _handle_stream(self, request: web.Request) -> web.WebSocketResponse:
        runtime = self._require_runtime()
        stream = web.WebSocketResponse(
            timeout=CLOSE_TIMEOUT, compress=False, heartbeat=PING_INTERVAL, max_msg_size=MAX_FRAME_BYTES
        )
        await stream.prepare(request)
        self._streams[stream] = ""
        try:
            hello = await self._accept_handshake(request, stream)
            self._streams[stream] = hello.sender
            async for frame in stream:
                if frame.type is not aiohttp.WSMsgType.BINARY:
                    break
                self._deliver_frame(runtime, hello, frame.data)
        except (ShoalError, msgspec.MsgspecError, TypeError) as error:
            self._record_refusal(self._identify(request) or "", str(error))
            await stream.close(code=CLOSE_CODE_REFUSED, message=str(error).encode()[:120])
        except TimeoutError:
            await stream.close()
        finally:
            self._on_stream_closed(stream)
        return stream

    def _on_stream_closed(self, stream: web.WebSocketResponse) -> None:
        sender = self._streams.pop(stream)
        if self._runtime is not None and sender and sender not in self._streams.values():
            self._runtime.on_disconnect(sender)
            if (endpoint := _configured_endpoint(self._config, sender))[0]:
                self._endpoints[sender] = endpoint

    def _record_refusal(self, sender: str, reason: str) -> None:
        self._stats.refused += 1
        if self._refusals.get(sender) != reason:
            self._refusals[sender] = reason
            log.warning("refused messages from raft peer", sender=sender, reason=reason)

    async def _accept_handshake(self, request: web.Request, stream: web.WebSocketResponse) -> RaftStreamHello:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            hello = decode_hello(await stream.receive_bytes())
        self._verify_hello(request, hello)
        await stream.send_bytes(encode(RaftStreamWelcome(min(PROTOCOL_VERSION, hello.protocol))))
        return hello

    def _deliver_frame(self, runtime: RaftTransportResources, hello: RaftStreamHello, frame: bytes) -> None:
        messages, unknown = unpack_frame(frame)
        self._stats.unknown += unknown
        self._stats.received += len(messages)
        for message in messages:
            if message.sender != hello.sender:
                raise Forbidden(f"manager {hello.sender} is not allowed to send messages as {message.sender}")
            runtime.deliver(message)

    async def _handle_snapshot(self, request: web.Request) -> web.Response:
        runtime = self._require_runtime()
        size = int.from_bytes(await request.content.readexactly(4), "big")
        if size > MAX_FRAME_BYTES:
            raise InvalidArgument(f"snapshot header is too large: {size} bytes")
        head = decode_head(await request.content.readexactly(size))
        self._verify_hello(request, head.hello)
        if head.message.sender != head.hello.sender:
            raise Forbidden(f"manager {head.hello.sender} is not allowed to send a snapshot as {head.message.sender}")
        data = bytearray()
        async for chunk in request.content.iter_any():
            data += chunk
        runtime.deliver(replace(head.message, snapshot=replace(head.message.snapshot, data=bytes(data))))
        return http.json_response({})

    def _verify_hello(self, request: web.Request, hello: RaftStreamHello) -> None:
        """Verify the sender's identity, the addressed member and incarnation, and the protocol. Then record the sender's address."""
        runtime = self._require_runtime()
        if self._identify(request) != hello.sender:
            raise Forbidden(f"certificate does not belong to manager {hello.sender}")
        if (hello.to, hello.to_incarnation) != (self._member, runtime.incarnation):
            self.learn_address(hello.sender, hello.address)
            raise Conflict(
                f"expected manager {hello.to} with incarnation {hello.to_incarnation!r}, but this is {self._member}"
            )
        if hello.protocol < MIN_PROTOCOL_VERSION or hello.min_protocol > PROTOCOL_VERSION:
            raise Conflict(
                f"managers {hello.sender} and {self._member} share no Raft protocol version: upgrade one release at a time"
            )
        if hello.address:
            self._endpoints[hello.sender] = hello.address, hello.incarnation
        if hello.sender in self._connections:
            self._connections[hello.sender].retry_now()


def _configured_endpoint(config: RaftMemberConfig, id: str) -> tuple[str, str]:
    return config.addresses.get(id, ""), config.incarnations.get(id, "")


async def _close(stream: web.WebSocketResponse) -> None:
    await stream.close()


def _create_socket(info: Any) -> socket.socket:
    """Create a socket that fails soon after the peer's machine goes down, which triggers a reconnect."""
    family, kind, protocol, _, _ = info
    sock = socket.socket(family, kind, protocol)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, TCP_USER_TIMEOUT_MS)
    return sock
