"""Serves container attach (hijacked or WebSocket) and resize."""

from __future__ import annotations

import asyncio
import codecs
import dataclasses
from dataclasses import dataclass

from aiohttp import WSMsgType, web

from common.api.http import empty_response, query_bool
from common.errors import Conflict, InvalidArgument, ShoalError
from common.settings import DaemonSettings
from worker.api.http import HijackedConnection, hijack, stream_content_type
from worker.api.transport.attachment import (
    DEFAULT_DETACH_KEYS,
    AttachOptions,
    AttachOutcome,
    StdioAttachment,
    parse_detach_keys,
)
from worker.api.versions.negotiation import api_version_of_request
from worker.engine.container.container import Container
from worker.engine.containers import ContainerManager
from worker.host.events import EventBus
from worker.runtime.base import StdioStreams
from worker.runtime.conmon import ConmonRuntime


def routes(
    settings: DaemonSettings, events: EventBus, runtime: ConmonRuntime, containers: ContainerManager
) -> list[web.RouteDef]:
    endpoints = _AttachEndpoints(settings, events, runtime, containers)
    return [
        web.post("/containers/{id}/attach", endpoints.attach),
        web.get("/containers/{id}/attach/ws", endpoints.attach_websocket),
        web.post("/containers/{id}/resize", endpoints.resize),
    ]


def parse_console_size(request: web.Request) -> tuple[int, int]:
    """Return (height, width) from a resize request. Raises InvalidArgument."""
    return _parse_dimension(request, "h", "height"), _parse_dimension(request, "w", "width")


def _parse_dimension(request: web.Request, name: str, label: str) -> int:
    text = request.query.get(name, "")
    try:
        value = int(text)
    except ValueError:
        raise InvalidArgument(f'invalid resize {label} "{text}": invalid syntax: must be an integer') from None
    if not 0 <= value < 65536:
        raise InvalidArgument(f'invalid resize {label} "{text}": value out of range: must be between 0 and 65535')
    return value


def socket_fd(request: web.Request) -> int | None:
    connection = request.transport.get_extra_info("socket") if request.transport else None
    return None if connection is None else int(connection.fileno())


@dataclass(frozen=True)
class _AttachEndpoints:
    settings: DaemonSettings
    events: EventBus
    runtime: ConmonRuntime
    containers: ContainerManager

    async def attach(self, request: web.Request) -> web.StreamResponse:
        container = self.containers.get(request.match_info["id"])
        options = _attach_options(request, container)
        future = await self._open_streams(container) if query_bool(request, "stream") else None
        fd = socket_fd(request)
        try:
            client = await hijack(request, stream_content_type(request, multiplexed=options.multiplexed))
            self._publish(container, "attach")
            if query_bool(request, "logs"):
                await self._replay_logs(client, container, options)
            if future is not None:
                await self._serve(client, container, future, options, fd)
        except ConnectionError:
            return web.Response(status=499)
        finally:
            if future is not None:
                _release_streams(future)
        return client

    async def _open_streams(self, container: Container) -> asyncio.Future[StdioStreams]:
        """Return a future for the container's current streams, or for those of its next start."""
        if container.paused:
            raise Conflict(f"container {container.id} is paused, unpause the container before attach")
        if container.restarting:
            raise Conflict(f"container {container.id} is restarting, wait until the container is running")
        if not container.running:
            return container.attach_waiters.next_occurrence()
        future: asyncio.Future[StdioStreams] = asyncio.get_running_loop().create_future()
        future.set_result(await self.runtime.attach(container.id))
        return future

    async def _replay_logs(self, client: HijackedConnection, container: Container, options: AttachOptions) -> None:
        async for batch in self.runtime.log(container.id, container.log_path).read_batches():
            for line in batch:
                if line.stream in options.outputs:
                    await (client.send_frame(line.stream, line.data) if options.multiplexed else client.send(line.data))

    async def _serve(
        self,
        client: HijackedConnection,
        container: Container,
        future: asyncio.Future[StdioStreams],
        options: AttachOptions,
        fd: int | None,
    ) -> None:
        try:
            streams = await future
        except ShoalError:  # the client that started the container gets the error
            return
        attachment = StdioAttachment(client, streams, options, self.settings.root)
        if await attachment.run(fd) is AttachOutcome.DETACHED:
            self._publish(container, "detach")

    async def attach_websocket(self, request: web.Request) -> web.StreamResponse:
        container = self.containers.get(request.match_info["id"])
        options = _attach_options(request, container, multiplexed=False)
        future = await self._open_streams(container)
        client = WebSocketAttachClient(takes_input=options.stdin, text=api_version_of_request(request) < (1, 28))
        options = dataclasses.replace(options, stdin=True)  # always read, to detect a disconnect
        try:
            await client.socket.prepare(request)
            self._publish(container, "attach")
            attachment = StdioAttachment(client, await future, options, self.settings.root)
            if await attachment.run() is AttachOutcome.DETACHED:
                self._publish(container, "detach")
        finally:
            _release_streams(future)
            await client.socket.close()
        return client.socket

    async def resize(self, request: web.Request) -> web.StreamResponse:
        height, width = parse_console_size(request)
        container = self.containers.get(request.match_info["id"])
        if not container.running:
            raise Conflict(f"container {container.id} is not running")
        self.runtime.resize(container.id, height, width)
        size = {"height": str(height), "width": str(width)}
        self.events.publish("container", "resize", container.id, container.event_attributes | size)
        return empty_response(200)

    def _publish(self, container: Container, action: str) -> None:
        self.events.publish("container", action, container.id, container.event_attributes)


def _attach_options(request: web.Request, container: Container, *, multiplexed: bool = True) -> AttachOptions:
    tty = container.config.tty
    keys = parse_detach_keys(request.query.get("detachKeys") or DEFAULT_DETACH_KEYS)
    outputs = {stream for stream, name in ((1, "stdout"), (2, "stderr")) if query_bool(request, name)}
    return AttachOptions(
        multiplexed=multiplexed and not tty,
        stdin=query_bool(request, "stdin") and container.config.open_stdin,
        outputs={1} if tty and outputs else outputs,
        half_close=container.config.stdin_once and not tty,
        detach_keys=keys if tty else b"",
    )


def _release_streams(future: asyncio.Future[StdioStreams]) -> None:
    """Cancel the future, or close its streams if it has already completed."""
    if not future.cancel() and future.exception() is None:
        future.result().close()


class WebSocketAttachClient:
    """Adapts a WebSocket to `AttachClientConnection`, merging stdout and stderr. Set `text` for API versions before 1.28."""

    def __init__(self, *, takes_input: bool, text: bool = False) -> None:
        self.socket = web.WebSocketResponse(heartbeat=30)
        self._takes_input = takes_input
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace") if text else None

    async def read(self) -> bytes:
        """Return the next nonempty message. Raises ConnectionResetError on close, since a WebSocket has no half-close."""
        while True:
            message = await self.socket.receive()
            if message.type not in (WSMsgType.TEXT, WSMsgType.BINARY):
                raise ConnectionResetError("WebSocket closed")
            data = message.data.encode() if message.type is WSMsgType.TEXT else message.data
            if data and self._takes_input:
                return bytes(data)

    async def send(self, data: bytes) -> None:
        if self._decoder is None:
            await self.socket.send_bytes(data)
        elif text := self._decoder.decode(data):
            await self.socket.send_str(text)

    async def send_frame(self, stream: int, data: bytes) -> None:
        await self.send(data)
