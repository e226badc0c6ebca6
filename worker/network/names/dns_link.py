"""The daemon's side of its resolver (resolver/): finds the one of an earlier daemon or starts one, and keeps it up to date.

What is said while there is none counts all the same: a resolver that is new hears everything. One that dies is started anew, its
sockets are made again.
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

from common.within import wait_event
from worker.network.names.dns_connection import RESOLVER_TIMEOUT, ResolverConnection
from worker.network.names.dns_names import NameTable
from worker.network.names.dns_sockets import DnsSockets
from worker.network.resolver.frames import PROTOCOL_VERSION, Message
from worker.node.beside import start_detached

IDLE_TIMEOUT = 10.0  # seconds after the last sandbox in which the resolver is kept
ADOPTED_RECORDS_TIMEOUT = 10.0  # seconds in which an earlier daemon's names stay where the control plane is not heard
RESTART_DELAY = 0.2

log = structlog.get_logger()


class SandboxDnsConfig(msgspec.Struct, frozen=True):
    """What the resolver needs to know of a sandbox: zones are (id, name, subnets), upstreams (address, at home), links (network's id,
    alias, name): names that it alone has for others."""

    zones: Sequence[tuple[str, str, Sequence[tuple[str, int]]]]
    upstreams: Sequence[tuple[str, bool]]
    links: Sequence[tuple[str, str, str]] = ()


class ResolverCallbacks(msgspec.Struct, frozen=True):
    """`use`: make service addresses reachable for a sandbox. `reopen`: open a sandbox's sockets anew, None where it is gone."""

    use: Callable[[str, Sequence[str]], Awaitable[None]]
    reopen: Callable[[str], Awaitable[DnsSockets | None]]


class ResolverSupervisor:
    """`folder` is for the socket, `pins` has the sandboxes' namespaces. `adopt` first, then `run` in a task."""

    def __init__(self, folder: Path, pins: Path, names: NameTable, callbacks: ResolverCallbacks) -> None:
        self._socket_path = folder / "resolver.sock"
        self._log_path = folder / "resolver.log"
        self._namespaces_dir = pins
        self._names = names
        self._callbacks = callbacks
        self._configs: dict[str, SandboxDnsConfig] = {}
        self._sockets: dict[
            str, DnsSockets
        ] = {}  # of those that this daemon opened: what is asked waits in them for a new resolver
        self._connection: ResolverConnection | None = None
        self._adopted: dict[
            str, list[str]
        ] = {}  # sandboxes of an earlier daemon's resolver, with the addresses in use there
        self._using_adopted_records = False  # its names are kept
        self._changed = asyncio.Event()

    # -- what it is to serve

    async def adopt(self) -> None:
        """Find the resolver of an earlier daemon."""
        with suppress(OSError, TimeoutError, ValueError):
            self._connection = await self._connect()
            self._adopted = dict(self._connection.hello["clients"])
            self._using_adopted_records = bool(self._adopted)

    def adopted_vips(self, id: str) -> list[str] | None:
        """The service addresses in use in a sandbox that an earlier daemon's resolver serves; None where it does not."""
        return self._adopted.get(id)

    def add_sandbox(self, id: str, served: SandboxDnsConfig, sockets: DnsSockets | None) -> None:
        """`sockets` are its own from now on; None for a sandbox that was adopted."""
        self._configs[id] = served
        if sockets is not None:
            self._sockets[id] = sockets
        self._send_sandbox(id)
        self._changed.set()

    def update_sandbox(self, id: str, served: SandboxDnsConfig) -> None:
        self._configs[id] = served
        self._send({"do": "change", "id": id, **_encode_config(served)})

    def is_serving(self, id: str) -> bool:
        return id in self._configs

    def remove_sandbox(self, id: str) -> None:
        """Idempotent."""
        if self._configs.pop(id, None) is not None or id in self._adopted:
            self._adopted.pop(id, None)
            self._send({"do": "stop", "id": id})
        if (sockets := self._sockets.pop(id, None)) is not None:
            sockets.close()
        self._changed.set()

    def prune_adopted(self) -> None:
        """Sandboxes that an earlier daemon served and nobody mentioned since are gone."""
        for id in [id for id in self._adopted if id not in self._configs]:
            self.remove_sandbox(id)

    def send_changes(self) -> None:
        """Names changed."""
        if self._connection is not None and not self._using_adopted_records:
            self._send_records(self._names.pop_changes())

    def replace_adopted_records(self) -> None:
        """The names that are known now are all: what an earlier daemon told goes."""
        if self._using_adopted_records:
            self._using_adopted_records = False
            self._send_all_records()

    async def flush(self) -> None:
        """Return once all that was said so far is done, where a resolver runs."""
        if (line := self._connection) is not None:
            try:
                await line.sync()
            except TimeoutError:
                log.warning("the resolver does not answer: it is started again")
                line.stop_resolver()

    async def fetch_checksums(self) -> dict[str, int] | None:
        """What the names of each network add up to in the resolver; None where there is none, or it keeps an earlier daemon's."""
        line = self._connection
        if line is None or self._using_adopted_records:
            return None
        try:
            return await line.sync(sums=True)
        except TimeoutError:
            return {}

    async def reopen_sockets(self, id: str) -> None:
        """Serve a sandbox by new sockets."""
        if id in self._configs and self._connection is not None:
            if (sockets := self._sockets.pop(id, None)) is not None:
                sockets.close()
            await self._resend_sandbox(id)
            await self.flush()

    async def resend_records(self) -> None:
        """All names anew, whatever the resolver knows."""
        self._send_all_records()
        await self.flush()

    # -- the resolver itself

    async def run(self) -> None:
        """Keep one running while there are sandboxes that want names, for ever."""
        while True:
            if self._connection is None:
                await self._wait_until_needed()
                await self._start_resolver()
            if (line := self._connection) is not None:
                await self._handle_connection(line)
                self._connection = None

    def close(self) -> None:
        """Let go of it: it serves on."""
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
        """Start a resolver, and tell it everything."""
        try:
            listener = self._listen()
            try:
                await asyncio.to_thread(
                    start_detached,
                    "worker.network.resolver",
                    str(self._namespaces_dir),
                    self._log_path,
                    listener.fileno(),
                )
            finally:
                listener.close()
            line = await self._connect()
        except (OSError, TimeoutError, ValueError, subprocess.SubprocessError) as error:
            log.warning("the resolver cannot be started: containers have no names until then", error=str(error))
            await asyncio.sleep(RESTART_DELAY)
            return
        self._connection, self._adopted, self._using_adopted_records = line, {}, False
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

    async def _connect(self) -> ResolverConnection:
        """Raises OSError, TimeoutError, ValueError (it is of another version; it ends then)."""
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            sock.connect(str(self._socket_path))
            line = ResolverConnection(sock)
            async with asyncio.timeout(RESOLVER_TIMEOUT * 5):
                await line.wait_for_hello()
        except BaseException:
            sock.close()
            raise
        if line.hello["version"] != PROTOCOL_VERSION:
            line.stop_resolver()
            line.close()
            raise ValueError("the resolver is of another version")
        return line

    async def _handle_connection(self, line: ResolverConnection) -> None:
        """Until it ends, or is not needed any more."""
        try:
            async with asyncio.TaskGroup() as group:
                tasks = [
                    group.create_task(line.run_writer(), name="to the resolver"),
                    group.create_task(self._stop_when_idle(line), name="rest of the resolver"),
                    group.create_task(self._expire_adopted_records(), name="names of an earlier daemon"),
                ]
                async for message in line.messages():
                    if message["tell"] == "use":
                        group.create_task(self._activate_vips(line, message["id"], message["vips"]))
                for task in tasks:
                    task.cancel()
        finally:
            line.close()
        if self._configs:
            log.warning("the resolver ended: it is started again", said=self._read_log_tail())

    def _read_log_tail(self) -> str:
        try:
            return self._log_path.read_text(errors="replace")[-500:].strip()
        except OSError:
            return ""

    async def _stop_when_idle(self, line: ResolverConnection) -> None:
        """End it some time after the last sandbox."""
        while True:
            self._changed.clear()
            if not self._configs and not self._adopted:
                if await wait_event(IDLE_TIMEOUT, self._changed):
                    continue
                line.stop_resolver()
                return
            await self._changed.wait()

    async def _expire_adopted_records(self) -> None:
        await asyncio.sleep(ADOPTED_RECORDS_TIMEOUT)
        self.replace_adopted_records()

    async def _activate_vips(self, line: ResolverConnection, id: str, vips: Sequence[str]) -> None:
        await self._callbacks.use(id, vips)
        line.send({"do": "ready", "id": id, "vips": [*vips]})

    async def _resend_sandbox(self, id: str) -> None:
        if id in self._sockets:
            self._send_sandbox(id)
            return
        try:
            sockets = await self._callbacks.reopen(id)
        except OSError as error:
            log.warning("a container is without names", container=id, error=str(error))
            return
        if sockets is not None and id in self._configs:
            self._sockets[id] = sockets
            self._send_sandbox(id)
        elif sockets is not None:
            sockets.close()

    def _send_sandbox(self, id: str) -> None:
        """Hand a sandbox over, or tell what changed of one that was handed over."""
        if self._connection is None:
            return
        shape = _encode_config(self._configs[id])
        if (sockets := self._sockets.get(id)) is None:
            self._connection.send({"do": "change", "id": id, **shape})
        else:
            self._connection.send({"do": "serve", "id": id, **shape}, sockets)

    def _send(self, message: Message) -> None:
        if self._connection is not None:
            self._connection.send(message)

    def _send_all_records(self) -> None:
        self._send({"do": "begin"})
        self._send_records(self._names.pop_full_state())
        self._send({"do": "commit"})

    def _send_records(self, told: dict[str, dict[str, dict[str, Any]]]) -> None:
        for network, kinds in told.items():
            for kind, changed in kinds.items():
                self._send({"do": "names", "network": network, "kind": kind, "changed": changed})


def _encode_config(served: SandboxDnsConfig) -> Message:
    return {
        "zones": [[*zone] for zone in served.zones],
        "upstreams": [[*server] for server in served.upstreams],
        "links": [[*link] for link in served.links],
    }
