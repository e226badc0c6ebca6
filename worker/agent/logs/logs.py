"""Serves a manager's log requests by streaming a container's log, or archived logs, in chunks, with flow control."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import datetime

from common.aio.keyed_tasks import KeyedTasks
from common.errors import ShoalError
from common.protocol.wire import LOG_WINDOW, LogChunk, LogRequest
from worker.agent.base import TaskContainerHost
from worker.agent.tasks.agent import TaskAgent
from worker.runtime.base import LogLine

READ_AHEAD_LINES = 512
CHUNK_SIZE = 256 * 1024  # approximate bytes per message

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
                lines = self._host.log(container).read(
                    follow=request.follow,
                    tail=request.tail,
                    since=request.since,
                    until=request.until,
                    pattern=request.pattern,
                )
                await self._send_lines(request, lines)
        except* (ShoalError, OSError) as failures:
            error = str(failures.exceptions[0])
        finally:
            self._windows.pop(id, None)
        await self._send(LogChunk(id=id, end=True, error=error))

    async def _send_lines(self, request: LogRequest, lines: AsyncIterator[LogLine]) -> None:
        queue: asyncio.Queue[Line | None] = asyncio.Queue(READ_AHEAD_LINES)
        async with asyncio.TaskGroup() as group:
            group.create_task(_enqueue_lines(queue, lines, request))
            more = True
            while more and (first := await queue.get()) is not None:
                chunk, more = _collect_chunk(queue, first)
                await self._windows[request.id].acquire()
                await self._send(LogChunk(id=request.id, lines=chunk))


async def _enqueue_lines(queue: asyncio.Queue[Line | None], lines: AsyncIterator[LogLine], request: LogRequest) -> None:
    streams = {1: request.stdout, 2: request.stderr}
    async for line in lines:
        if streams.get(line.stream, True):
            await queue.put((line.time, line.stream, line.data))
    await queue.put(None)


def _collect_chunk(queue: asyncio.Queue[Line | None], first: Line) -> tuple[list[Line], bool]:
    """Collect the queued lines, up to about CHUNK_SIZE bytes. The flag is False if the end of the log was reached."""
    chunk, size = [first], len(first[2])
    while size < CHUNK_SIZE and not queue.empty():
        line = queue.get_nowait()
        if line is None:
            return chunk, False
        chunk.append(line)
        size += len(line[2])
    return chunk, True
