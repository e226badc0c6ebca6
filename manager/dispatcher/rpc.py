"""Sends requests to a worker over its session and routes each response back to the caller."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import contextmanager
from typing import Generic, TypeVar

import msgspec

from common.errors import InvalidArgument, Unavailable
from common.ids import random_object_id
from common.protocol.wire import (
    LOG_WINDOW,
    LoadReport,
    LoadRequest,
    LogCancel,
    LogChunk,
    LogMore,
    LogRequest,
    NetworkReport,
    NetworkRequest,
)

LogControlMessage = LogRequest | LogMore | LogCancel
NETWORK_CHECK_TIMEOUT = 60.0  # seconds
LOAD_QUERY_TIMEOUT = 5.0  # seconds
RequestT = TypeVar("RequestT", bound=NetworkRequest | LoadRequest)
ResponseT = TypeVar("ResponseT", bound=NetworkReport | LoadReport)


class LogStreams:
    """Multiplexes the task log streams of one session."""

    def __init__(self, send: Callable[[LogControlMessage], None]) -> None:
        self._send = send
        self._open: dict[str, asyncio.Queue[LogChunk]] = {}

    def receive(self, chunk: LogChunk) -> None:
        """Queue a chunk for its reader. Raises InvalidArgument if the worker exceeds the flow control window."""
        queue = self._open.get(chunk.id)
        if queue is not None and queue.qsize() > LOG_WINDOW:
            raise InvalidArgument(f"log stream exceeded the flow control window of {LOG_WINDOW} chunks")
        if queue is not None:
            queue.put_nowait(chunk)

    def close(self) -> None:
        """End all open streams with an error, because the session has closed."""
        for id, queue in self._open.items():
            queue.put_nowait(LogChunk(id=id, end=True, error="lost connection to the task's node", lost=True))

    async def read(self, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
        """Yield the chunks of one log, including the final chunk."""
        request = msgspec.structs.replace(options, id=random_object_id())
        with self._stream(request) as queue:
            while True:
                chunk = await queue.get()
                yield chunk
                if chunk.end:
                    return
                self._send(LogMore(id=request.id))

    @contextmanager
    def _stream(self, request: LogRequest) -> Iterator[asyncio.Queue[LogChunk]]:
        queue = self._open[request.id] = asyncio.Queue()
        self._send(request)
        try:
            yield queue
        finally:
            del self._open[request.id]
            self._send(LogCancel(id=request.id))


def node_unreachable_error(node_id: str) -> Unavailable:
    return Unavailable(f"cannot read logs: node {node_id} is not connected to a manager", ("node", node_id))


class WorkerRpc(Generic[RequestT, ResponseT]):
    """Tracks one session's pending requests of one type. `timeout` is in seconds."""

    def __init__(self, send: Callable[[RequestT], None], timeout: float) -> None:
        self._send = send
        self._timeout = timeout
        self._pending: dict[str, asyncio.Future[ResponseT]] = {}

    async def call(self, request: RequestT) -> ResponseT:
        """Send a request and return the response. Raises Unavailable on timeout or connection loss."""
        message = msgspec.structs.replace(request, id=random_object_id())
        future: asyncio.Future[ResponseT] = asyncio.get_running_loop().create_future()
        self._pending[message.id] = future
        self._send(message)
        try:
            async with asyncio.timeout(self._timeout):
                return await future
        except TimeoutError:
            raise Unavailable(f"the node did not respond within {self._timeout:.0f} seconds") from None
        finally:
            del self._pending[message.id]

    def receive(self, report: ResponseT) -> None:
        future = self._pending.get(report.id)
        if future is not None and not future.done():
            future.set_result(report)

    def close(self) -> None:
        for future in self._pending.values():
            if not future.done():
                future.set_exception(Unavailable("lost connection to the node"))
