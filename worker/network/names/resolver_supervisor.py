"""Supervises the resolver process: adopts the one from a previous daemon or starts a new one, and keeps it up to date.

Updates made while no resolver is running are not lost, because a new resolver receives the full state. If the resolver dies, it
is restarted and its sockets are handed over or reopened.
"""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
import structlog

from common.aio.timeouts import wait_event
from worker.host.detached import start_detached_process
from worker.network.names.dns_connection import RESOLVER_TIMEOUT, DnsResolverConnection
from worker.network.names.dns_names import DnsNameTable
from worker.network.names.dns_sockets import DnsSockets
from worker.network.resolver.frames import PROTOCOL_VERSION, Message

IDLE_TIMEOUT = 10.0  # seconds to keep the resolver after the last sandbox closes
ADOPTED_RECORDS_TIMEOUT = 10.0  # seconds to keep a previous daemon's records if no manager responds
RESTART_DELAY = 0.2

log = structlog.get_logger()


class SandboxDnsConfig(msgspec.Struct, frozen=True):
    """Configures DNS for one sandbox.

    `zones` are (network ID, name, subnets). `upstreams` are (address, whether to query from the host's namespace). `links` are
    (network ID, alias, name) and define aliases that only this sandbox sees. The services of `stack` take precedence.
    The names of `service` resolve to the sandbox itself if it is the only replica.
    """

    zones: Sequence[tuple[str, str, Sequence[tuple[str, int]]]]
    upstreams: Sequence[tuple[str, bool]]
    links: Sequence[tuple[str, str, str]] = ()
    stack: str = ""
    service: str = ""


class DnsResolverCallbacks(msgspec.Struct, frozen=True):
    """Holds the supervisor's callbacks.

    `activate_vips` makes VIPs reachable from a sandbox. `reopen` opens new DNS sockets in a sandbox, or returns None if the sandbox
    was deleted.
    """

    activate_vips: Callable[[str, Sequence[str]], Awaitable[None]]
    reopen: Callable[[str], Awaitable[DnsSockets | None]]


class DnsResolverSupervisor:
    """Runs and updates the resolver. Call `adopt_running_resolver` first, then `run`. `directory` holds the control socket."""

    def __init__(
        self, directory: Path, namespaces_dir: Path, names: DnsNameTable, callbacks: DnsResolverCallbacks
    ) -> None:
        self._socket_path = directory / "resolver.sock"
        self._log_path = directory / "resolver.log"
        self._namespaces_dir = namespaces_dir
        self._names = names
        self._callbacks = callbacks
        self._configs: dict[str, SandboxDnsConfig] = {}
        # opened by this daemon; queries queue in them while the resolver restarts
        self._sockets: dict[str, DnsSockets] = {}
        self._connection: DnsResolverConnection | None = None
        self._adopted: dict[str, list[str]] = {}  # VIPs in use in each sandbox of an adopted resolver
        self._using_adopted_records = False  # the previous daemon's records are still in use
        self._changed = asyncio.Event()

    # -- sandboxes and records

    async def adopt_running_resolver(self) -> None:
        """Connect to the resolver of a previous daemon, if one is running."""
        with suppress(OSError, TimeoutError, ValueError):
            self._connection = await self._connect()
            self._adopted = dict(self._connection.hello["clients"])
            self._using_adopted_records = bool(self._adopted)

    def adopted_vips(self, id: str) -> list[str] | None:
        """Return the VIPs in use in a sandbox, or None if the sandbox was not adopted from a previous daemon's resolver."""
        return self._adopted.get(id)

    def add_sandbox(self, id: str, config: SandboxDnsConfig, sockets: DnsSockets | None) -> None:
        """Start serving a sandbox and take ownership of `sockets`. Pass None for an adopted sandbox."""
        self._configs[id] = config
        if sockets is not None:
            self._sockets[id] = sockets
        self._send_sandbox(id)
        self._changed.set()

    def update_sandbox(self, id: str, config: SandboxDnsConfig) -> None:
        self._configs[id] = config
        self._send({"do": "change", "id": id, **_encode_config(config)})

    def is_serving(self, id: str) -> bool:
        return id in self._configs

    def remove_sandbox(self, id: str) -> None:
        if self._configs.pop(id, None) is not None or id in self._adopted:
            self._adopted.pop(id, None)
            self._send({"do": "stop", "id": id})
        if (sockets := self._sockets.pop(id, None)) is not None:
            sockets.close()
        self._changed.set()

    def prune_unrecovered_sandboxes(self) -> None:
        """Stop serving adopted sandboxes that this daemon has not recovered."""
        for id in [id for id in self._adopted if id not in self._configs]:
            self.remove_sandbox(id)

    def send_changes(self) -> None:
        if self._connection is not None and not self._using_adopted_records:
            self._send_records(self._names.pop_changes())

    def replace_adopted_records(self) -> None:
        """Replace a previous daemon's records with this daemon's. Call this once the new records are complete."""
        if self._using_adopted_records:
            self._using_adopted_records = False
            self._send_all_records()

    async def flush(self) -> None:
        """Wait until the resolver, if running, has processed all messages. Restart it if it does not respond."""
        if (connection := self._connection) is not None:
            try:
                await connection.wait_until_processed()
            except TimeoutError:
                log.warning("DNS resolver is not responding, restarting it")
                connection.stop_resolver()

    async def fetch_checksums(self) -> dict[str, int] | None:
        """Return the resolver's checksum for each network, or None if it is not running or still has a previous daemon's records."""
        connection = self._connection
        if connection is None or self._using_adopted_records:
            return None
        try:
            return await connection.wait_until_processed(checksums=True)
        except TimeoutError:
            return {}

    async def reopen_sockets(self, id: str) -> None:
        if id in self._configs and self._connection is not None:
            if (sockets := self._sockets.pop(id, None)) is not None:
                sockets.close()
            await self._resend_sandbox(id)
            await self.flush()

    async def resend_records(self) -> None:
        self._send_all_records()
        await self.flush()

    # -- the resolver process

    async def run(self) -> None:
        """Keep a resolver running whenever a sandbox needs DNS."""
        while True:
            if self._connection is None:
                await self._wait_until_needed()
                await self._start_resolver()
            if (connection := self._connection) is not None:
                await self._handle_connection(connection)
                self._connection = None

    def close(self) -> None:
        """Disconnect from the resolver, which keeps running."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None
        for sockets in self._sockets.values():
            sockets.close()

    async def _wait_until_needed(self) -> None:
        while not self._configs:
            self._changed.clear()
            await self._changed.wait()

    async def _start_resolver(self) -> None:
        try:
            listener = self._listen()
            try:
                await asyncio.to_thread(
                    start_detached_process,
                    "worker.network.resolver",
                    str(self._namespaces_dir),
                    self._log_path,
                    listener.fileno(),
                )
            finally:
                listener.close()
            connection = await self._connect()
        except (OSError, TimeoutError, ValueError, subprocess.SubprocessError) as error:
            log.warning("failed to start DNS resolver", error=str(error))
            await asyncio.sleep(RESTART_DELAY)
            return
        self._connection, self._adopted, self._using_adopted_records = connection, {}, False
        self._send_all_records()
        for id in list(self._configs):
            await self._resend_sandbox(id)

    def _listen(self) -> socket.socket:
        self._socket_path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        listener.bind(str(self._socket_path))
        os.chmod(self._socket_path, 0o600)
        listener.listen(4)
        return listener

    async def _connect(self) -> DnsResolverConnection:
        """Connect and read the greeting. Raises OSError or TimeoutError. On a version mismatch, stop the resolver and raise ValueError."""
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            sock.connect(str(self._socket_path))
            connection = DnsResolverConnection(sock)
            async with asyncio.timeout(RESOLVER_TIMEOUT * 5):
                await connection.wait_for_hello()
        except BaseException:
            sock.close()
            raise
        if connection.hello["version"] != PROTOCOL_VERSION:
            connection.stop_resolver()
            connection.close()
            raise ValueError("resolver protocol version mismatch")
        return connection

    async def _handle_connection(self, connection: DnsResolverConnection) -> None:
        """Handle the connection until the resolver exits or is no longer needed."""
        try:
            async with asyncio.TaskGroup() as group:
                tasks = [
                    group.create_task(connection.run_writer(), name="resolver writer"),
                    group.create_task(self._stop_when_idle(connection), name="resolver idle timeout"),
                    group.create_task(self._expire_adopted_records(), name="expire adopted DNS records"),
                ]
                async for message in connection.messages():
                    if message["tell"] == "use":
                        group.create_task(self._activate_vips(connection, message["id"], message["vips"]))
                for task in tasks:
                    task.cancel()
        finally:
            connection.close()
        if self._configs:
            log.warning("DNS resolver exited, restarting it", said=self._read_log_tail())

    def _read_log_tail(self) -> str:
        try:
            return self._log_path.read_text(errors="replace")[-500:].strip()
        except OSError:
            return ""

    async def _stop_when_idle(self, connection: DnsResolverConnection) -> None:
        while True:
            self._changed.clear()
            if not self._configs and not self._adopted:
                if await wait_event(IDLE_TIMEOUT, self._changed):
                    continue
                connection.stop_resolver()
                return
            await self._changed.wait()

    async def _expire_adopted_records(self) -> None:
        await asyncio.sleep(ADOPTED_RECORDS_TIMEOUT)
        self.replace_adopted_records()

    async def _activate_vips(self, connection: DnsResolverConnection, id: str, vips: Sequence[str]) -> None:
        await self._callbacks.activate_vips(id, vips)
        connection.send({"do": "ready", "id": id, "vips": [*vips]})

    async def _resend_sandbox(self, id: str) -> None:
        if id in self._sockets:
            self._send_sandbox(id)
            return
        try:
            sockets = await self._callbacks.reopen(id)
        except OSError as error:
            log.warning("failed to reopen container DNS sockets", container=id, error=str(error))
            return
        if sockets is not None and id in self._configs:
            self._sockets[id] = sockets
            self._send_sandbox(id)
        elif sockets is not None:
            sockets.close()

    def _send_sandbox(self, id: str) -> None:
        """Hand a sandbox's sockets to the resolver, or update the config of an adopted sandbox."""
        if self._connection is None:
            return
        config = _encode_config(self._configs[id])
        if (sockets := self._sockets.get(id)) is None:
            self._connection.send({"do": "change", "id": id, **config})
        else:
            self._connection.send({"do": "serve", "id": id, **config}, sockets)

    def _send(self, message: Message) -> None:
        if self._connection is not None:
            self._connection.send(message)

    def _send_all_records(self) -> None:
        self._send({"do": "begin"})
        self._send_records(self._names.pop_full_state())
        self._send({"do": "commit"})

    def _send_records(self, changes: dict[str, dict[str, dict[str, Any]]]) -> None:
        for network, kinds in changes.items():
            for kind, changed in kinds.items():
                self._send({"do": "names", "network": network, "kind": kind, "changed": changed})


def _encode_config(config: SandboxDnsConfig) -> Message:
    return {
        "zones": [[*zone] for zone in config.zones],
        "upstreams": [[*server] for server in config.upstreams],
        "links": [[*link] for link in config.links],
        "stack": config.stack,
        "service": config.service,
    }
