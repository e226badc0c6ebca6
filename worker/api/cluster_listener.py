"""Serves the TCP API on a manager while `shoal cluster api enable` is in effect. A tcp:// host in the settings takes precedence."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from functools import partial

import aiohttp
import msgspec
import structlog
from aiohttp import web
from msgspec.structs import replace

from common.aio.supervise import run_with_restarts
from common.api import http
from common.errors import ShoalError
from common.protocol.node_access import format_api_url
from common.protocol.users_api import LISTENER_CONFIG_PATH, ApiListenerConfig
from common.settings import DaemonSettings
from worker.api.server import accept_tls_connections
from worker.api.transport.tls import ApiTls
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership

_RECONNECT_DELAY = 1.0  # seconds
_LISTEN_RETRY_DELAY = 5.0  # seconds

log = structlog.get_logger()


class ClusterApiListener:
    """Owns the API's `tls` and the cluster-wide listener. `on_port_change` receives the open port, or 0."""

    def __init__(
        self,
        settings: DaemonSettings,
        membership: NodeMembership,
        manager: LocalManagerClient,
        on_port_change: Callable[[int], None],
        on_configure: Callable[[ApiListenerConfig], None],
    ) -> None:
        self._has_own_host = any(host.startswith("tcp://") for host in settings.hosts)
        self._settings = settings
        self._membership = membership
        self._manager = manager
        self._on_port_change = on_port_change
        self._on_configure = on_configure  # is called even before the port is bound
        self._config = ApiListenerConfig()
        self._is_bound = False
        self.listen_error = ""  # why the port cannot be opened
        # --tls-ca grants root access, so it applies only to a host that the same settings ask for.
        self.tls = ApiTls(settings if self._has_own_host else replace(settings, tls_ca=""), membership, manager)

    @property
    def url(self) -> str:
        """The address for users' contexts, or "" if the API is disabled."""
        host = next(iter(self._settings.tls_names), self._config.host)
        return format_api_url(host, self._config.port) if self._config.port else ""

    @property
    def is_listening(self) -> bool:
        return (self._has_own_host or self._is_bound) and self.tls.ready.is_set()

    async def run(self, runner: web.AppRunner) -> None:
        async with asyncio.TaskGroup() as group:
            server = group.create_task(self._serve(runner))
            async for config in self._watch_config():
                self._on_configure(config)
                if (config.host, config.port) != (self._config.host, self._config.port):
                    server.cancel()
                    await asyncio.wait([server])
                    self._config = config
                    self.listen_error = ""
                    server = group.create_task(self._serve(runner))

    async def _watch_config(self) -> AsyncIterator[ApiListenerConfig]:
        while True:
            if self._membership.runs_manager and not self._membership.is_standalone:
                with suppress(aiohttp.ClientError, OSError, ShoalError, msgspec.DecodeError):
                    async for line in self._manager.stream_lines(LISTENER_CONFIG_PATH):
                        yield msgspec.json.decode(line, type=ApiListenerConfig)
            else:
                yield ApiListenerConfig()
                if self._membership.is_standalone:
                    await self._membership.wait_for_identity_switch()
                    continue
            await asyncio.sleep(_RECONNECT_DELAY)

    async def _serve(self, runner: web.AppRunner) -> None:
        maintain_certificate = partial(run_with_restarts, "API certificates", partial(self.tls.run, self._config.host))
        if self._has_own_host:
            await maintain_certificate()
        elif self._config.port:
            self.tls.ready.clear()
            async with asyncio.TaskGroup() as group:
                group.create_task(maintain_certificate())
                await self._accept(runner, self._config.port)
        elif self._settings.dashboard and self._config.host:
            log.warning("the dashboard is not served until you run `shoal cluster api enable`")

    async def _accept(self, runner: web.AppRunner, port: int) -> None:
        with await self._listen_when_free(port) as sock:
            log.info("listening", host=self.url)
            self._on_port_change(port)
            self._is_bound = True
            self.listen_error = ""
            try:
                await accept_tls_connections(runner, sock, self.tls)
            finally:
                self._is_bound = False
                self._on_port_change(0)

    async def _listen_when_free(self, port: int) -> socket.socket:
        host = "::" if socket.has_dualstack_ipv6() else "0.0.0.0"
        while True:
            try:
                return http.listen_tcp(host, port)
            except OSError as error:
                self.listen_error = f"cannot listen on port {port}: {os.strerror(error.errno or errno.EIO)}"
                log.warning("cannot listen for the TCP API, retrying", port=port, error=error.strerror)
            await asyncio.sleep(_LISTEN_RETRY_DELAY)
