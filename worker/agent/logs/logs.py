"""Serves a manager's log requests by streaming a container's log, or archived logs, in chunks, with flow control."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import aclosing
from datetime import datetime

from common.aio.keyed_tasks import KeyedTasks
from common.errors import ShoalError
from common.protocol.wire import LOG_WINDOW, LogChunk, LogRequest
from worker.agent.base import TaskContainerHost
from worker.agent.logs.requested_lines import read_requested_lines
from worker.agent.tasks.agent import TaskAgent
from worker.runtime.base import LogBatches, LogLine

CHUNK_SIZE = 256 * 1024  # approximate bytes per message
LINE_OVERHEAD = 16  # bytes per line in a message

Send = Callable[[LogChunk], Awaitable[None]]
Line = tuple[datetime, int, bytes]


class TaskLogSender:
    """Serves one connection's log requests. They run in the connection's TaskGroup, so closing it cancels them."""

    def __init__(self, host: TaskContainerHost, agent: TaskAgent, group: asyncio.TaskGroup, send: Send) -> None:
        self._host = host
        self._agent = agent
        self._group = group
        self._send = send
        self._requests = KeyedTasks("log request", self._serve_request)
        self._windows: dict[str, asyncio.Semaphore] = {}

    def start(self, request: LogRequest) -> None:
        self._requests.start(self._group, request.id, request)

    def grant_credit(self, id: str) -> None:
        """Allow one more chunk for this request, because the reader has consumed one."""
        if (window := self._windows.get(id)) is not None:
            window.release()

    def cancel(self, id: str) -> None:
        self._requests.cancel(id)

    async def _serve_request(self, id: str, request: LogRequest) -> None:
        self._windows[id] = asyncio.Semaphore(LOG_WINDOW)
        error = ""
        try:
            if request.archive is not None:
                await self._send_lines(request, self._host.read_archived_logs(request))
            elif container := await self._agent.get_container_id(request.task_id, wait=request.follow):
                await self._send_lines(request, read_requested_lines(self._host.log(container), request))
        except* (ShoalError, OSError) as failures:
            error = str(failures.exceptions[0])
        finally:
            self._windows.pop(id, None)
        await self._send(LogChunk(id=id, end=True, error=error))

    async def _send_lines(self, request: LogRequest, batches: LogBatches) -> None:
        async with aclosing(batches):
            async for batch in batches:
                if not batch:
                    await self._send_chunk(request.id, [])  # the backlog has ended
                for lines in _split_into_chunks(batch, request):
                    await self._send_chunk(request.id, lines)

    async def _send_chunk(self, id: str, lines: list[Line]) -> None:
        await self._windows[id].acquire()
        await self._send(LogChunk(id=id, lines=lines))


def _split_into_chunks(batch: list[LogLine], request: LogRequest) -> Iterator[list[Line]]:
    """Yield the lines of the requested streams, about CHUNK_SIZE bytes at a time."""
    is_requested = {1: request.stdout, 2: request.stderr}
    chunk: list[Line] = []
    size = 0
    nanos = None
    for line in batch:
        if not is_requested[line.stream]:
            continue
        if line.nanos != nanos:  # the lines of one write share their time
            nanos = line.nanos
            time = line.time
        chunk.append((time, line.stream, line.data))
        size += len(line.data) + LINE_OVERHEAD
        if size >= CHUNK_SIZE:
            yield chunk
            chunk = []
            size = 0
    if chunk:
        yield chunk
