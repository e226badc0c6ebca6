"""Service, stack and task log endpoints. Task logs are merged and sent in Docker's multiplexed stream format."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from datetime import UTC, datetime
from functools import partial

from aiohttp import web

from common.api import http
from common.api.timestamps import parse_datetime
from common.errors import InvalidArgument, NotFound, ShoalError
from common.model import Service, Task, TaskState
from common.protocol import wire
from manager.api.base import Endpoints
from manager.api.log_merge import LogMerger
from manager.api.log_reader import TaskLogReader
from manager.api.summaries import stack_name_of
from manager.context import Context
from manager.state.lookup import require_object
from manager.state.specs import task_spec
from manager.store.base import CommitEvent

Line = tuple[Task, datetime, int, bytes]
STDERR = 2


class LogsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/services/{id}/logs", self.service_logs),
            web.get("/tasks/{id}/logs", self.task_logs),
            web.get("/shoal/v1/cluster/stacks/{name}/logs", self.stack_logs),
        ]

    async def service_logs(self, request: web.Request) -> web.StreamResponse:
        service = require_object(self._context.view, Service, request.match_info["id"])
        run = http.query_int(request, "run")

        def belongs(task: Task) -> bool:
            number = task.job_iteration.index if task.job_iteration else None
            return task.service_id == service.id and run in (None, number)

        return await self._stream_service_logs(request, [service], belongs)

    async def stack_logs(self, request: web.Request) -> web.StreamResponse:
        """Stream a stack's logs. The stream is always multiplexed, because a stack can mix TTY and non-TTY services."""
        view, name = self._context.view, request.match_info["name"]
        services = [*view.find(Service, "stack", name)]
        if not services:
            raise NotFound(f"nothing found in stack: {name}", ("stack", name))

        def belongs(task: Task) -> bool:
            service = self._context.store.view().get(Service, task.service_id)
            return service is not None and stack_name_of(service) == name

        return await self._stream_service_logs(request, services, belongs, framed=True)

    async def task_logs(self, request: web.Request) -> web.StreamResponse:
        return await self._stream_logs(request, [require_object(self._context.view, Task, request.match_info["id"])])

    async def _stream_service_logs(
        self, request: web.Request, services: list[Service], belongs: Callable[[Task], bool], *, framed: bool = False
    ) -> web.StreamResponse:
        tasks = [task for service in services for task in self._context.view.find(Task, "service", service.id)]
        return await self._stream_logs(
            request, [task for task in tasks if _has_log(task) and belongs(task)], belongs, framed=framed
        )

    async def _stream_logs(
        self,
        request: web.Request,
        tasks: list[Task],
        new_task_filter: Callable[[Task], bool] | None = None,
        *,
        framed: bool = False,
    ) -> web.StreamResponse:
        options = _parse_log_options(request)
        tty = not framed and any(_has_tty(self._context, task) for task in tasks)
        content_type = "application/vnd.docker.raw-stream" if tty else "application/vnd.docker.multiplexed-stream"
        timestamps = http.query_bool(request, "timestamps")

        async def frames() -> AsyncGenerator[bytes, None]:
            merged = MergedTaskLogs(self._context, options, new_task_filter if options.follow else None)
            async with aclosing(merged.lines(tasks)) as lines:
                async for task, timestamp, stream, line in lines:
                    text = _line_prefix(task, timestamp, timestamps, options.details) + line
                    yield text if tty else bytes((stream, 0, 0, 0)) + len(text).to_bytes(4, "big") + text

        return await http.stream_response(request, frames(), content_type)


class MergedTaskLogs:
    """Merges the logs of several tasks in timestamp order, including new tasks that `new_task_filter` accepts."""

    def __init__(
        self, context: Context, options: wire.LogRequest, new_task_filter: Callable[[Task], bool] | None
    ) -> None:
        self._context = context
        self._options = options
        self._new_task_filter = new_task_filter
        self._merger = LogMerger[Line]()
        self._started_task_ids: set[str] = set()

    async def lines(self, tasks: list[Task]) -> AsyncGenerator[Line, None]:
        events = self._context.store.watch()
        try:
            async with asyncio.TaskGroup() as group:
                readers = [self._start_reader(group, task) for task in tasks]
                if self._new_task_filter:
                    readers.append(
                        group.create_task(
                            self._watch_new_tasks(group, events, self._new_task_filter), name="watch new tasks"
                        )
                    )
                while self._new_task_filter or not self._merger.is_finished:
                    if self._merger.is_empty:
                        await self._merger.wait_for_change()
                    else:
                        yield await self._merger.pop_oldest_line()
                for reader in readers:
                    reader.cancel()
        except* GeneratorExit:  # the client disconnected during a yield
            pass

    def _start_reader(self, group: asyncio.TaskGroup, task: Task) -> asyncio.Task[None]:
        self._started_task_ids.add(task.id)
        self._merger.register_log(task.id)
        return group.create_task(self._read(task), name=f"log of {task.id}")

    async def _read(self, task: Task) -> None:
        try:
            async for line in TaskLogReader(partial(self._context.dispatcher.logs, task), self._options).lines():
                await self._merger.add(task.id, line[0], (task, *line))
        except ShoalError as error:
            error_line = _error_line(task, error.message)
            await self._merger.add(task.id, error_line[1], error_line)
        self._merger.mark_log_ended(task.id)

    async def _watch_new_tasks(
        self, group: asyncio.TaskGroup, events: AsyncIterator[CommitEvent], accepts: Callable[[Task], bool]
    ) -> None:
        async for event in events:
            for change in event.changes:
                task = change.after
                if (
                    isinstance(task, Task)
                    and task.id not in self._started_task_ids
                    and _has_log(task)
                    and accepts(task)
                ):
                    self._start_reader(group, task)


def _has_log(task: Task) -> bool:
    return bool(task.node_id) and task.status.state.order >= TaskState.STARTING.order


def _error_line(task: Task, text: str) -> Line:
    return task, datetime.now(UTC), STDERR, f"error from daemon in stream: {text}\n".encode()


def _has_tty(context: Context, task: Task) -> bool:
    spec = task_spec(context.view, task)
    return bool(spec and spec.container_spec and spec.container_spec.tty)


def _parse_log_options(request: web.Request) -> wire.LogRequest:
    stdout, stderr = http.query_bool(request, "stdout"), http.query_bool(request, "stderr")
    if not stdout and not stderr:
        raise InvalidArgument("Bad parameters: you must choose at least one stream")
    tail = request.query.get("tail", "all")
    return wire.LogRequest(
        id="",
        task_id="",
        follow=http.query_bool(request, "follow"),
        stdout=stdout,
        stderr=stderr,
        since=_parse_date(request.query.get("since", "")),
        until=_parse_date(request.query.get("until", "")),
        tail=int(tail) if tail.isdecimal() else -1,
        details=http.query_bool(request, "details"),
    )


def _parse_date(text: str) -> datetime | None:
    return parse_datetime(text) if text and text != "0" else None


def _line_prefix(task: Task, logged_at: datetime, timestamps: bool, details: bool) -> bytes:
    """Return the line prefix: the timestamp, then the labels that identify the task, each followed by a space."""
    text = logged_at.strftime("%Y-%m-%dT%H:%M:%S.%f000Z ") if timestamps else ""
    if details:
        labels = {"node.id": task.node_id, "service.id": task.service_id, "task.id": task.id}
        text += ",".join(f"com.docker.swarm.{name}={value}" for name, value in labels.items()) + " "
    return text.encode()
