"""The last word before a task is stopped: that no node of the cluster leads new connections to it any more.

This node was told that the task leaves its services in the same message that told it to stop the task, or has itself told that the task is
restarted; it asks its manager whether all others have done the same (wire.Drain). Without an answer within LIMIT, or without a manager, the
task is stopped all the same.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from common import wire
from common.singleflight import Singleflight

DRAIN_TIMEOUT = 6.0  # seconds; managers answer within less

Send = Callable[[wire.Message], Awaitable[None]]


class ConnectionDrainer:
    """`caught_up`: returns once this node has programmed what it was told; `sent`: once what it has to tell is on its way."""

    def __init__(self, caught_up: Callable[[], Awaitable[None]], sent: Callable[[], Awaitable[None]]) -> None:
        self._wait_programmed = caught_up
        self._wait_statuses_sent = sent
        self._requests = Singleflight(self._request_drain)
        self._send: Send | None = None
        self._in_session = asyncio.Event()
        self._left_cluster = False
        self._last_request_unanswered = False  # the last question had no answer
        self._request_id = 0
        self._response: asyncio.Future[bool] | None = None

    def begin_session(self, send: Send) -> None:
        """A session."""
        self._send, self._left_cluster = send, False
        self._in_session.set()

    def leave_cluster(self) -> None:
        """The node leaves its cluster: nobody is there to be asked until the next session."""
        self._left_cluster = True

    def end_session(self) -> None:
        self._send = None
        self._in_session.clear()
        self._resolve_request(False)

    def receive(self, message: wire.Drained) -> None:
        if message.id == self._request_id:
            self._resolve_request(True)

    async def wait_drained(self) -> None:
        """Return once nobody leads new connections to what this node was told to stop, or has told of, before this call."""
        await self._wait_programmed()
        if not self._left_cluster:
            await self._requests.join()

    async def _request_drain(self) -> None:
        if self._last_request_unanswered and self._send is None:  # nobody has come since
            return
        self._last_request_unanswered = True
        with suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_TIMEOUT):
                while not await self._send_request():
                    await self._in_session.wait()
                self._last_request_unanswered = False

    async def _send_request(self) -> bool:
        """False where there is no session, or it ends meanwhile."""
        await self._wait_statuses_sent()
        if (send := self._send) is None:
            return False
        self._request_id += 1
        self._response = asyncio.get_running_loop().create_future()
        try:
            await send(wire.Drain(id=self._request_id))
        except ConnectionError:
            self._resolve_request(False)
            self._in_session.clear()  # its end is on the way
        return await self._response

    def _resolve_request(self, answer: bool) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_result(answer)
