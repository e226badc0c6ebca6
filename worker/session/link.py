"""One connection to one manager: the handshake, then messages both ways until either side ends it.

Beats tell the manager that this worker lives. The manager answers them, so that a manager that hangs, or that cannot be
heard any more, is found within seconds.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from typing import Any

import aiohttp

from common import wire
from common.errors import Unavailable
from common.identity.client import ManagerClient
from common.model import NodeDescription
from common.within import wait_event

SESSION_PATH = "/shoal/v1/session"
CLOSE_TIMEOUT = aiohttp.ClientWSTimeout(ws_close=0.2)  # seconds that a manager may take to say farewell
DESCRIBE_INTERVAL = 5.0  # seconds between looks at the node itself
POLLS_PER_SILENCE_TIMEOUT = 4  # at the silence, within the time that it may last
SOLE_MANAGER_TIMEOUT_FACTOR = 5  # times as long may the only manager be silent
TCP_ACK_TIMEOUT = (
    0.2  # seconds, and eight round trips: so long may a manager's host not acknowledge what was sent twice
)
_TCP_INFO_RTT = struct.Struct("68xI")  # in the kernel's tcp_info: µs


class SessionRefused(Unavailable):
    """The manager does not want this node, whichever manager it asks."""


class ManagerConnection:
    """An open session after its handshake. `welcome` is the manager's greeting, of which the rhythm may change.

    `sign` says what time a sign of life tells, `known` hears which of them the leader surely knows of.
    """

    def __init__(
        self,
        address: str,
        socket: aiohttp.ClientWebSocketResponse,
        hello: wire.Hello,
        welcome: wire.Welcome,
        parts: AsyncExitStack,
    ) -> None:
        self.address = address
        self._heartbeat_interval, self._silence_timeout = welcome.heartbeat, welcome.silence
        self._heartbeat_now = asyncio.Event()
        self._initial_description = hello.description
        self._socket = socket
        self._exit_stack = parts
        self._silent_polls = 0  # looks since the manager was heard
        self.heartbeat_timestamp: Callable[[], float] = lambda: 0.0
        self.on_leader_ack: Callable[[float], None] = lambda at: None

    @property
    def is_responsive(self) -> bool:
        """Whether the manager was heard just now: the only one may be silent for longer before the session ends."""
        return self._silent_polls <= POLLS_PER_SILENCE_TIMEOUT

    async def close(self) -> None:
        await self._exit_stack.aclose()

    async def send(self, message: wire.Message) -> None:
        """Waits while the connection is slow. Raises ConnectionError where it is gone."""
        await self._socket.send_bytes(wire.encode(message))

    async def messages(self) -> AsyncIterator[wire.FromManager]:
        """What the manager sends, until it closes the session. Then raises ConnectionResetError with its reason, or Refused
        where the manager does not want this node's session."""
        while True:
            frame = await self._socket.receive()
            if frame.type is aiohttp.WSMsgType.CLOSE and frame.data == aiohttp.WSCloseCode.POLICY_VIOLATION:
                raise SessionRefused(f"the manager refused the session: {_close_reason(frame)}")
            if frame.type is not aiohttp.WSMsgType.BINARY:
                raise ConnectionResetError(f"the manager ended the session: {_close_reason(frame)}")
            self._silent_polls = 0
            message = wire.decode_from_manager(frame.data)
            if isinstance(message, wire.Beat):
                self._handle_heartbeat(message)
            else:
                yield message

    def _handle_heartbeat(self, rhythm: wire.Beat) -> None:
        if rhythm.at:
            self.on_leader_ack(rhythm.at)
        if rhythm.heartbeat:
            if rhythm.heartbeat < self._heartbeat_interval:
                self._heartbeat_now.set()
            self._heartbeat_interval, self._silence_timeout = rhythm.heartbeat, rhythm.silence

    async def send_heartbeats(
        self,
        describe: Callable[[], NodeDescription],
        urgent: Callable[[], object],
        tell: Callable[[NodeDescription], None],
    ) -> None:
        """Send signs of life for ever, and the node's description when it has changed: at once where `urgent` has.
        `tell` hears what was sent, first of all with the handshake."""
        loop = asyncio.get_running_loop()
        told, seen, looked = self._initial_description, None, loop.time()
        tell(told)
        while True:
            self._heartbeat_now.clear()
            await wait_event(self._heartbeat_interval, self._heartbeat_now)
            await self.send(wire.Beat(at=self.heartbeat_timestamp()))
            if urgent() == seen and loop.time() - looked < min(DESCRIBE_INTERVAL, 2.5 * self._silence_timeout):
                continue
            seen, looked = urgent(), loop.time()
            if (now := describe()) != told:
                told = now
                await self.send(wire.Report(description=now))
                tell(now)

    async def monitor_liveness(self, alternative: Callable[[], bool]) -> None:
        """Raises Unavailable once the manager was silent for too long: longer where there is no `alternative` to it.

        Looks are counted, not seconds, so that a worker that was frozen itself does not blame the manager. A host that is gone
        does not acknowledge beats: then the kernel ends the connection, long before that.
        """
        while self._silent_polls < (
            POLLS_PER_SILENCE_TIMEOUT if alternative() else SOLE_MANAGER_TIMEOUT_FACTOR * POLLS_PER_SILENCE_TIMEOUT
        ):
            self._silent_polls += 1
            _set_tcp_user_timeout(self._socket.get_extra_info("socket"), limited=alternative())
            await asyncio.sleep(self._silence_timeout / POLLS_PER_SILENCE_TIMEOUT)
        raise Unavailable(
            f"nothing was heard of the manager for {self._silent_polls * self._silence_timeout / POLLS_PER_SILENCE_TIMEOUT:.1f} seconds"
        )


def _set_tcp_user_timeout(connection: socket.socket | None, *, limited: bool) -> None:
    """The manager's process may be as busy as it likes: its kernel acknowledges. No limit, no end before the kernel's own."""
    if connection is not None and connection.family != socket.AF_UNIX:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_RTT.size)
        wait = TCP_ACK_TIMEOUT + 8e-6 * _TCP_INFO_RTT.unpack(info)[0] if limited else 0
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(1000 * wait))


async def connect_to_manager(
    address: str, hello: wire.Hello, context: ssl.SSLContext | None, limit: float
) -> ManagerConnection:
    """Open a session with the manager at `address` (unix:///path, or host:port by `context`) within `limit` seconds.

    Raises Refused, Unavailable, TimeoutError, OSError, aiohttp.ClientError.
    """
    parts = AsyncExitStack()
    try:
        async with asyncio.timeout(limit):
            socket = await _open_websocket(address, context, parts)
            await socket.send_bytes(wire.encode(hello))
            return ManagerConnection(address, socket, hello, await _receive_welcome(socket), parts)
    except BaseException:
        await parts.aclose()
        raise


async def _open_websocket(
    address: str, context: ssl.SSLContext | None, parts: AsyncExitStack
) -> aiohttp.ClientWebSocketResponse:
    client = await parts.enter_async_context(ManagerClient(lambda: context, _create_fail_fast_socket))
    try:
        return await parts.enter_async_context(
            await client.connect_websocket(address, SESSION_PATH, max_msg_size=0, timeout=CLOSE_TIMEOUT)
        )
    except aiohttp.WSServerHandshakeError as error:
        if error.status == 403:
            raise SessionRefused(
                "this node is not in the cluster any more: it was removed. "
                'Use "docker swarm leave --force", then "docker swarm join" to join again'
            ) from None
        raise Unavailable(f"the manager refuses this node (status {error.status})") from None


def _create_fail_fast_socket(address: tuple[Any, ...]) -> socket.socket:
    """A host that is not there is given up after 3 seconds, so that it is found soon after it is back; one that is there and
    slow is given its time."""
    made = socket.socket(*address[:3])
    made.setblocking(False)
    made.setsockopt(socket.IPPROTO_TCP, socket.TCP_SYNCNT, 1)
    return made


async def _receive_welcome(socket: aiohttp.ClientWebSocketResponse) -> wire.Welcome:
    frame = await socket.receive()
    if frame.type is not aiohttp.WSMsgType.BINARY:
        refused = frame.type is aiohttp.WSMsgType.CLOSE and frame.data == aiohttp.WSCloseCode.POLICY_VIOLATION
        kind = SessionRefused if refused else Unavailable
        raise kind(f"the manager refused the session: {_close_reason(frame)}")
    message = wire.decode_from_manager(frame.data)
    if not isinstance(message, wire.Welcome):
        raise Unavailable(f"the manager began the session with {type(message).__name__}, not Welcome")
    return message


def _close_reason(frame: aiohttp.WSMessage) -> str:
    return str(frame.extra or frame.data or "no reason given")
