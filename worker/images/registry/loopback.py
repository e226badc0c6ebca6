"""Serves the registry on a loopback address whenever no container or service publishes its port."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable

import structlog
from aiohttp import web

from common.aio.timeouts import sleep_aligned
from common.model import PortConfig
from common.net.registry_address import ListenAddress
from common.protocol.wire import Assignments
from common.text.addresses import join_host_port
from worker.network.firewall.ports import covers_loopback
from worker.network.services.registry_sockets import RegistrySockets

LISTEN_RETRY_DELAY = 2.0  # seconds

log = structlog.get_logger()


def is_port_assigned(assignments: Assignments, number: int) -> bool:
    """Return whether a service publishes the TCP port on this node's loopback interface, even if its task is not running."""

    def matches(port: PortConfig) -> bool:
        has_number = number in (port.published_port, port.health_port)
        return has_number and port.protocol == "tcp" and covers_loopback(port.host_ip)

    service_ports = (port for endpoint in assignments.endpoints.values() for port in endpoint.ports)
    if any(port.publish_mode == "ingress" and matches(port) for port in service_ports):
        return True
    return any(matches(port) for task in assignments.tasks.values() for port in task.endpoint_ports)


def is_ipv6_missing(error: OSError, host: str) -> bool:
    return error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT) and ":" in host


def log_listen_failure(error: OSError, host: str, port: int) -> None:
    log.warning(
        "failed to listen on registry address, retrying; set --registry to another address or to off",
        address=join_host_port(host, port),
        reason=os.strerror(error.errno) if error.errno else str(error),
    )


class LoopbackListener:
    """Takes the port whenever it is free, unless it belongs to another program.

    `is_assigned(port)` keeps the registry off a service's port between two of its tasks, so that requests for a crashing application
    never reach the registry. The default port stays the application's even after its removal, because a reverse proxy on the host
    may still forward public requests to it.
    """

    def __init__(
        self, server: web.Server, address: ListenAddress, sockets: RegistrySockets, is_assigned: Callable[[int], bool]
    ) -> None:
        self._server = server
        self._hosts = address.hosts
        self._port = address.port
        self._sockets = sockets
        self._is_assigned = is_assigned

    async def run(self) -> None:
        try:
            while True:
                await self.reconcile()
                await sleep_aligned(LISTEN_RETRY_DELAY)
        finally:
            self._sockets.yield_port(self._port)

    async def reconcile(self) -> None:
        had_conflict = self._port in self._sockets.conflicts
        has_conflict = False
        for host in self._hosts:
            if self._sockets.is_published(self._port) or self._is_assigned(self._port):
                self._sockets.give_up_port(self._port)
                break
            if self._sockets.is_foreign(self._port):
                has_conflict = True
                break
            try:
                await self._listen(host)
            except OSError as error:
                if is_ipv6_missing(error, host):
                    continue
                has_conflict = True
                if not had_conflict:
                    log_listen_failure(error, host, self._port)

        self._sockets.record_bind_result(self._port, is_in_use=has_conflict)

    async def _listen(self, host: str) -> None:
        if not self._sockets.is_listening(host, self._port):
            await self._sockets.listen(self._server, host, self._port)
            log.info("serving the registry", address=join_host_port(host, self._port))
