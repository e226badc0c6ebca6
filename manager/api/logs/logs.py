"""Service, stack and task log endpoints. Task logs are merged and sent in Docker's multiplexed stream format."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import datetime

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.log_query import confirm_log_search, parse_log_search
from common.api.timestamps import parse_datetime
from common.auth.caller import DEPLOY, current_caller
from common.errors import InvalidArgument, NotFound
from common.model import Node, Service, Task
from common.protocol import wire
from common.protocol.log_context import NO_CONTEXT
from common.reasons import ErrorCode
from manager.api.base import Endpoints
from manager.api.logs.log_format import TaskLogFormat
from manager.api.logs.merged_logs import MergedTaskLogs, find_replaced_task_ids, has_log
from manager.context import Context
from manager.state.cluster_version import check_cluster_version
from manager.state.lookup import require_object, stack_name_of
from manager.state.tasks.specs import task_spec


class LogsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/services/{id}/logs", self.service_logs),
            web.get("/tasks/{id}/logs", self.task_logs),
            web.get("/shoal/v1/cluster/stacks/{name}/logs", self.stack_logs),
            web.get("/shoal/v1/cluster/logs", self.search_logs),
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
            raise NotFound(f"nothing found in stack: {name}", ("stack", name), code=ErrorCode.NO_SUCH_STACK)

        def belongs(task: Task) -> bool:
            service = self._context.store.view().get(Service, task.service_id)
            return service is not None and stack_name_of(service) == name

        return await self._stream_service_logs(request, services, belongs, framed=True)

    async def search_logs(self, request: web.Request) -> web.StreamResponse:
        """Stream the logs of the named stacks and services, which need not exist anymore, including those of removed tasks."""
        view, caller = self._context.view, current_caller()
        selector = wire.ArchiveSelector(
            stacks=request.query.getall("stack", []),
            services=request.query.getall("service", []),
            allowed_stacks=[*caller.stacks] if caller.role == DEPLOY else None,
            allowed_preview_groups=[*caller.preview_groups],
        )

        def is_selected(service: Service | None) -> bool:
            return service is not None and selector.includes(stack_name_of(service), service.spec.name)

        def belongs(task: Task) -> bool:
            return is_selected(self._context.store.view().get(Service, task.service_id))

        services = [*filter(is_selected, view.all(Service))]
        archives = [replace(selector, node_id=node.id) for node in view.all(Node)]
        return await self._stream_service_logs(request, services, belongs, framed=True, archives=archives)

    async def task_logs(self, request: web.Request) -> web.StreamResponse:
        task = require_object(self._context.view, Task, request.match_info["id"])
        return await self._stream_logs(request, [task] if task.node_id else [])

    async def _stream_service_logs(
        self,
        request: web.Request,
        services: list[Service],
        belongs: Callable[[Task], bool],
        *,
        framed: bool = False,
        archives: Sequence[wire.ArchiveSelector] = (),
    ) -> web.StreamResponse:
        tasks = [task for service in services for task in self._context.view.find(Task, "service", service.id)]
        skipped = set() if http.query_bool(request, "replaced", default=True) else find_replaced_task_ids(tasks)

        def is_included(task: Task) -> bool:
            return task.id not in skipped and belongs(task)

        return await self._stream_logs(
            request,
            [task for task in tasks if has_log(task) and is_included(task)],
            is_included,
            framed=framed,
            archives=archives,
        )

    async def _stream_logs(
        self,
        request: web.Request,
        tasks: list[Task],
        new_task_filter: Callable[[Task], bool] | None = None,
        *,
        framed: bool = False,
        archives: Sequence[wire.ArchiveSelector] = (),
    ) -> web.StreamResponse:
        options = _parse_log_options(request)
        if options.context != NO_CONTEXT:
            check_cluster_version(self._context.store.view(), "0.9.0", "showing the lines around a match")
        tty = not framed and any(_has_tty(self._context, task) for task in tasks)
        content_type = "application/vnd.docker.raw-stream" if tty else "application/vnd.docker.multiplexed-stream"
        timestamps = http.query_bool(request, "timestamps")
        log_format = TaskLogFormat(multiplexed=not tty, timestamps=timestamps, details=options.details)

        merged = MergedTaskLogs(self._context, options, log_format, new_task_filter if options.follow else None)
        chunks = merged.chunks(tasks, archives, tails_replicas=http.query_bool(request, "tail_replicas"))
        headers = confirm_log_search(options.pattern, options.context)
        return await http.stream_response(request, chunks, content_type, headers=headers)


def _has_tty(context: Context, task: Task) -> bool:
    spec = task_spec(context.view, task)
    return bool(spec and spec.container_spec and spec.container_spec.tty)


def _parse_log_options(request: web.Request) -> wire.LogRequest:
    stdout, stderr = http.query_bool(request, "stdout"), http.query_bool(request, "stderr")
    if not stdout and not stderr:
        raise InvalidArgument("Bad parameters: you must choose at least one stream")
    tail = request.query.get("tail", "all")
    pattern, context = parse_log_search(request)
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
        pattern=pattern,
        context=context,
    )


def _parse_date(text: str) -> datetime | None:
    return parse_datetime(text) if text and text != "0" else None
