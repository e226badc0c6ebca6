"""Serves the exec endpoints: create, start (attached or detached), resize and inspect."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass

from aiohttp import web

from common.api.http import empty_response, json_response, read_json
from common.errors import NotFound, ShoalError
from common.model.base import EngineSpec
from worker.api.attachment import (
    DEFAULT_DETACH_KEYS,
    AttachClient,
    Attachment,
    AttachOptions,
    AttachOutcome,
    parse_detach_keys,
)
from worker.api.http import hijack, stream_content_type
from worker.api.streams import WebSocketClient, parse_console_size, socket_fd
from worker.engine.bundle.exec_spec import ExecRequest
from worker.engine.lifecycle.execs import ExecInstance, ExecManager
from worker.host.node import Engine


class _ExecStartRequest(EngineSpec, frozen=True, kw_only=True):
    """Represents the body of POST /exec/{id}/start."""

    detach: bool = False
    tty: bool = False
    console_size: list[int] | None = None


def routes(engine: Engine) -> list[web.RouteDef]:
    endpoints = _ExecEndpoints(engine, engine.execs)
    return [
        web.post("/containers/{id}/exec", endpoints.create),
        web.post("/exec/{id}/start", endpoints.start),
        web.get("/dashboard/exec/{id}", endpoints.start_websocket, allow_head=False),
        web.post("/exec/{id}/resize", endpoints.resize),
        web.get("/exec/{id}/json", endpoints.inspect),
    ]


@dataclass(frozen=True)
class _ExecEndpoints:
    engine: Engine
    execs: ExecManager

    async def create(self, request: web.Request) -> web.StreamResponse:
        wish = await read_json(request, ExecRequest)
        container = self.engine.containers.get(request.match_info["id"])
        parse_detach_keys(wish.detach_keys or DEFAULT_DETACH_KEYS)
        return json_response({"Id": self.execs.create(container, wish).id}, 201)

    async def start(self, request: web.Request) -> web.StreamResponse:
        """Start an exec. This request's `Tty` selects raw or multiplexed output, regardless of how the exec was created."""
        options = await read_json(request, _ExecStartRequest)
        found = self.execs.get_startable(request.match_info["id"])
        if options.detach:
            self.execs.claim(found)
            (await self.execs.start(found, options.console_size)).close()
            return empty_response(200)
        connection = socket_fd(request)
        client = await hijack(request, stream_content_type(request, multiplexed=not options.tty))
        with contextlib.suppress(ConnectionError):
            await self._serve(client, found, options, _attach_options(found.wish, options), connection)
        return client

    async def start_websocket(self, request: web.Request) -> web.StreamResponse:
        """Start an exec over a WebSocket, for browsers. Messages carry the raw terminal bytes."""
        found = self.execs.get_startable(request.match_info["id"])
        client = WebSocketClient(takes_input=found.wish.attach_stdin)
        await client.socket.prepare(request)
        try:
            with contextlib.suppress(ConnectionError):
                # Always read, to detect a disconnect. No detach keys are needed: the user closes the page.
                wishes = AttachOptions(False, stdin=True, outputs=_output_streams(found.wish))
                await self._serve(client, found, _ExecStartRequest(tty=True), wishes)
        finally:
            self.execs.hang_up(found)
        await client.socket.close()
        return client.socket

    async def _serve(
        self,
        client: AttachClient,
        found: ExecInstance,
        options: _ExecStartRequest,
        wishes: AttachOptions,
        connection: int | None = None,
    ) -> None:
        try:
            self.execs.claim(found)
            streams = await self.execs.start(found, options.console_size)
        except ShoalError as error:  # headers are already sent, so use the stream, as Docker does
            text = f"{error.message}\r\n".encode()
            await (client.send(text) if options.tty else client.send_frame(2, text))
            return
        attachment = Attachment(client, streams, wishes, self.engine.settings.root)
        ending = await attachment.run(connection)
        if ending is AttachOutcome.DETACHED:
            self.execs.publish_detach(found)
        elif ending is AttachOutcome.ENDED:
            await found.over.wait()  # clients query the exit code right after the connection closes

    async def resize(self, request: web.Request) -> web.StreamResponse:
        height, width = parse_console_size(request)
        await self.execs.resize(request.match_info["id"], height, width)
        return empty_response(200)

    async def inspect(self, request: web.Request) -> web.StreamResponse:
        found = self.execs.get(request.match_info["id"])
        self._check_container(found)
        return json_response(found.inspect())

    def _check_container(self, found: ExecInstance) -> None:
        """Raise NotFound if the exec's container has been removed."""
        try:
            self.engine.containers.get(found.container.id)
        except NotFound:
            raise NotFound(f"No such exec instance: {found.id}", ("exec", found.id)) from None


def _attach_options(wish: ExecRequest, options: _ExecStartRequest) -> AttachOptions:
    return AttachOptions(
        multiplexed=not options.tty,
        stdin=wish.attach_stdin,
        outputs=_output_streams(wish),
        half_close=not wish.tty,
        keys=parse_detach_keys(wish.detach_keys or DEFAULT_DETACH_KEYS) if wish.tty else b"",
    )


def _output_streams(wish: ExecRequest) -> set[int]:
    """Return the streams to send to the client. A terminal merges both into stdout."""
    if wish.tty:
        return {1}
    return {stream for stream, wanted in ((1, wish.attach_stdout), (2, wish.attach_stderr)) if wanted}
