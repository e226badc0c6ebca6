"""Runs the relay process: `python -m shoal relay SOCKET`.

The relay applies the config of whichever daemon connects to its socket, and keeps running while no daemon is connected. After
receiving a config with no ports, it exits once its connections have closed.
"""

from __future__ import annotations

import asyncio
import os
import resource
from pathlib import Path

import msgspec

from common.aio import asyncio311
from worker.network.relay.listeners import PortRelayListener
from worker.network.relay.wire import PortRelayConfig, RelayBindErrors

MAX_CONFIG_SIZE = 16 << 20  # bytes


class ProxyProtocolRelay:
    def __init__(self, group: asyncio.TaskGroup) -> None:
        self._group = group
        self._listeners: dict[int, PortRelayListener] = {}
        self.finished = asyncio.Event()

    async def handle_daemon_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Apply configs from one daemon until it disconnects."""
        try:
            while line := await reader.readline():
                response = self._apply_config(msgspec.json.decode(line, type=PortRelayConfig))
                writer.write(msgspec.json.encode(response) + b"\n")
                await writer.drain()
                if not self._listeners and not response.failed:
                    self.finished.set()
        except (OSError, ValueError):
            pass  # the next daemon sends the full config
        finally:
            writer.close()

    def _apply_config(self, config: PortRelayConfig) -> RelayBindErrors:
        for number, listener in [*self._listeners.items()]:
            if number not in config.ports or not listener.can_serve(config.ports[number]):
                self._listeners.pop(number).close()
        failed = {}
        for number, port in config.ports.items():
            if number in self._listeners:
                self._listeners[number].port = port
                continue
            try:
                self._listeners[number] = PortRelayListener(number, port, self._group)
            except OSError as error:
                failed[number] = error.strerror or str(error)
        return RelayBindErrors(failed, marks_clients=True)


async def serve_port_relay(path: Path) -> None:
    async with asyncio.TaskGroup() as group:
        relay = ProxyProtocolRelay(group)
        path.unlink(missing_ok=True)
        old_umask = os.umask(0o177)
        try:
            server = await asyncio.start_unix_server(relay.handle_daemon_connection, path, limit=MAX_CONFIG_SIZE)
        finally:
            os.umask(old_umask)
        await relay.finished.wait()
        path.unlink(missing_ok=True)
        server.close()


def main(arguments: list[str]) -> int:
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))  # each connection needs two descriptors
    asyncio311.patch_asyncio()
    asyncio.run(serve_port_relay(Path(arguments[0])))
    return 0
