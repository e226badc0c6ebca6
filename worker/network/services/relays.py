"""Supervises the PROXY protocol relay: starts it for the first port that needs it, sends it changes and reconnects after a daemon restart.

The relay (worker/network/relay) is a separate process, so connections survive while the daemon is down. If the relay dies, it is
restarted and its connections are lost.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog

from common.host.child_process import python_command
from worker.network.relay.wire import IPV6_TO_IPV4, PortRelayConfig, RelayBindErrors, RelayPortConfig
from worker.network.services.service_ports import ProxyProtocolPort

START_TIMEOUT = 10.0  # seconds
RESPONSE_TIMEOUT = 5.0  # seconds
POLL_INTERVAL = 1.0  # seconds between liveness checks, which also retry unavailable ports

log = structlog.get_logger()


class PortRelaySupervisor:
    """Runs and configures the relay. `directory` holds its socket and log."""

    def __init__(self, directory: Path) -> None:
        self._socket_path = directory / "relay.sock"
        self._log_path = directory / "relay.log"
        self._config = PortRelayConfig()
        self._config_sent = False
        self._port_errors: dict[int, str] = {}
        self._stream: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._lock = asyncio.Lock()
        self._needed = asyncio.Event()

    @property
    def bound_ports(self) -> set[int]:
        return self._config.ports.keys() - self._port_errors.keys()

    async def set_ports(self, desired: Mapping[int, ProxyProtocolPort], sources: Sequence[str]) -> None:
        """Apply the full set of relayed ports. `sources` holds this host's addresses on the ingress network."""
        ports = {number: RelayPortConfig(port.version, port.backends, [*sources]) for number, port in desired.items()}
        config = PortRelayConfig(ports)
        async with self._lock:
            if self._config_sent and config == self._config:
                return
            self._config = config
            await self._sync_config()
        if ports:
            self._needed.set()

    async def run(self) -> None:
        """Keep the relay running whenever a port needs it."""
        while True:
            await self._needed.wait()
            await asyncio.sleep(POLL_INTERVAL)
            async with self._lock:
                if self._config.ports:
                    await self._sync_config()
                elif self._process is None or self._process.poll() is not None:
                    self._needed.clear()

    def close(self) -> None:
        """Disconnect from the relay, which keeps running."""
        if self._stream is not None:
            self._stream[1].close()
            self._stream = None

    async def _sync_config(self) -> None:
        """Send the config, retrying once in case the relay has died."""
        for _ in range(2):
            try:
                await self._send_config()
            except (OSError, TimeoutError, msgspec.DecodeError) as error:
                self.close()
                self._config_sent = False
                log.warning("failed to configure port relay", error=str(error) or type(error).__name__)
            else:
                self._config_sent = True
                return

    async def _send_config(self) -> None:
        if not await self._connect():
            return
        response = await self._exchange(self._config)
        if not response.marks_clients and any(port.version == IPV6_TO_IPV4 for port in self._config.ports.values()):
            await self._replace_outdated_relay()
            response = await self._exchange(self._config)
        for port, reason in response.failed.items():
            if self._port_errors.get(port) != reason:
                log.warning("failed to relay published port", port=port, error=reason)
        self._port_errors = response.failed
        if not self._config.ports:
            self.close()  # the relay exits on its own

    async def _exchange(self, config: PortRelayConfig) -> RelayBindErrors:
        assert self._stream is not None
        reader, writer = self._stream
        async with asyncio.timeout(RESPONSE_TIMEOUT):
            writer.write(msgspec.json.encode(config) + b"\n")
            await writer.drain()
            return msgspec.json.decode(await reader.readline(), type=RelayBindErrors)

    async def _replace_outdated_relay(self) -> None:
        """Connect to a new relay. The old one releases its ports, and keeps its connections until they end."""
        await self._exchange(PortRelayConfig())
        self.close()
        async with asyncio.timeout(RESPONSE_TIMEOUT):
            # The old relay deletes its socket, and must not delete that of its successor.
            while self._socket_path.exists():  # noqa: ASYNC110
                await asyncio.sleep(0.02)
        await self._connect()

    async def _connect(self) -> bool:
        """Connect to the relay, starting it if necessary. Return False if it is neither running nor needed."""
        if self._stream is not None:
            return True
        with suppress(OSError):
            self._stream = await asyncio.open_unix_connection(self._socket_path)
            return True
        if not self._config.ports:
            return False
        self._start()
        async with asyncio.timeout(START_TIMEOUT):
            while self._stream is None:
                with suppress(OSError):
                    self._stream = await asyncio.open_unix_connection(self._socket_path)
                await asyncio.sleep(0.02)
        return True

    def _start(self) -> None:
        """Start the relay in its own session, so that it survives signals sent to the daemon's process group."""
        command = python_command("shoal", "relay", str(self._socket_path), env=os.environ)
        self._socket_path.unlink(missing_ok=True)
        with self._log_path.open("wb") as output:
            self._process = subprocess.Popen(
                command.argv,
                env=command.env,
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
