"""Serves the exec endpoints: create, start (attached or detached), resize and inspect."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass

from aiohttp import web

from common.api.http import empty_response, json_response, read_json
from common.errors import NotFound, ShoalError
from common.model.base import EngineSpec
from common.settings import DaemonSettings
from worker.api.containers.streams import WebSocketAttachClient, parse_console_size, socket_fd
from worker.api.http import HijackedConnection, hijack, stream_content_type
from worker.api.transport.attachment import (
    DEFAULT_DETACH_KEYS,
    AttachClientConnection,
    AttachOptions,
    AttachOutcome,
    StdioAttachment,
    parse_detach_keys,
)
from worker.engine.bundle.exec_spec import ExecRequest
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.execs import ExecInstance, ExecManager


class _ExecStartRequest(EngineSpec, frozen=True, kw_only=True):
    detach: bool = False
    tty: bool = False
    console_size: list[int] | None = None


def routes(settings: DaemonSettings, containers: ContainerManager, execs: ExecManager) -> list[web.RouteDef]:
    endpoints = _ExecEndpoints(settings, containers, execs)
    return [
        web.post("/containers/{id}/exec", endpoints.create),
        web.post("/exec/{id}/start", endpoints.start),
        web.get("/dashboard/exec/{id}", endpoints.start_websocket, allow_head=False),
        web.post("/exec/{id}/resize", endpoints.resize),
        web.get("/exec/{id}/json", endpoints.inspect),
    ]


@dataclass(frozen=True)
class _ExecEndpoints:
    settings: DaemonSettings
    containers: ContainerManager
    execs: ExecManager

    async def create(self, request: web.Request) -> web.StreamResponse:
        body = await read_json(request, ExecRequest)
        container = self.containers.get(request.match_info["id"])
        parse_detach_keys(body.detach_keys or DEFAULT_DETACH_KEYS)
        return json_response({"Id": self.execs.create(container, body).id}, 201)

    async def start(self, request: web.Request) -> web.StreamResponse:
        """Start an exec. This request's `Tty` selects raw or multiplexed output, regardless of how the exec was created."""
        options = await read_json(request, _ExecStartRequest)
        instance = self.execs.get_startable(request.match_info["id"])
        if options.detach:
            self.execs.reserve_for_start(instance)
            (await self.execs.start(instance, options.console_size)).close()
            return empty_response(200)
        connection = socket_fd(request)
        client = await hijack(request, stream_content_type(request, multiplexed=not options.tty))
        with contextlib.suppress(ConnectionError):
            await self._serve(client, instance, options, _attach_options(instance.config, options), connection)
        return client

    async def start_websocket(self, request: web.Request) -> web.StreamResponse:
        """Start an exec over a WebSocket, for browsers. Messages carry the raw terminal bytes."""
        instance = self.execs.get_startable(request.match_info["id"])
        client = WebSocketAttachClient(takes_input=instance.config.attach_stdin)
        await client.socket.prepare(request)
        try:
            with contextlib.suppress(ConnectionError):
                # Always read, to detect a disconnect. No detach keys are needed: the user closes the page.
                attach = AttachOptions(False, stdin=True, outputs=_output_streams(instance.config))
                await self._serve(client, instance, _ExecStartRequest(tty=True), attach)
        finally:
            self.execs.hang_up(instance)
        await client.socket.close()
        return client.socket

    async def _serve(
        self,
        client: AttachClientConnection,
        instance: ExecInstance,
        options: _ExecStartRequest,
        attach: AttachOptions,
        connection: int | None = None,
    ) -> None:
        try:
            self.execs.reserve_for_start(instance)
            can_splice = isinstance(client, HijackedConnection)
            streams = await self.execs.start(instance, options.console_size, has_output_pipes=can_splice)
        except ShoalError as error:  # headers are already sent, so use the stream, as Docker does
            text = f"{error.message}\r\n".encode()
            await (client.send(text) if options.tty else client.send_frame(2, text))
            return
        assert instance.handle is not None
        attachment = StdioAttachment(client, streams, attach, self.settings.root, instance.handle.output_pipes)
        try:
            outcome = await attachment.run(connection)
        except Exception:
            instance.has_stream_failed = True
            raise
        instance.has_stream_failed = outcome is AttachOutcome.FAILED
        if outcome is AttachOutcome.DETACHED:
            self.execs.publish_detach_event(instance)
        elif outcome is AttachOutcome.ENDED:
            await instance.exited.wait()  # clients query the exit code right after the connection closes

    async def resize(self, request: web.Request) -> web.StreamResponse:
        height, width = parse_console_size(request)
        await self.execs.resize(request.match_info["id"], height, width)
        return empty_response(200)

    async def inspect(self, request: web.Request) -> web.StreamResponse:
        instance = self.execs.get(request.match_info["id"])
        self._check_container(instance)
        return json_response(instance.inspect())

    def _check_container(self, instance: ExecInstance) -> None:
        try:
            self.containers.get(instance.container.id)
        except NotFound:
            raise NotFound(f"No such exec instance: {instance.id}", ("exec", instance.id)) from None


def _attach_options(spec: ExecRequest, options: _ExecStartRequest) -> AttachOptions:
    return AttachOptions(
        multiplexed=not options.tty,
        stdin=spec.attach_stdin,
        outputs=_output_streams(spec),
        half_close=not spec.tty,
        detach_keys=parse_detach_keys(spec.detach_keys or DEFAULT_DETACH_KEYS) if spec.tty else b"",
    )


def _output_streams(spec: ExecRequest) -> set[int]:
    """Return the streams to send to the client. A terminal merges both into stdout."""
    if spec.tty:
        return {1}
    return {stream for stream, attached in ((1, spec.attach_stdout), (2, spec.attach_stderr)) if attached}
