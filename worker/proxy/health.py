"""Manages the health URL that load balancers poll. HAProxy serves it, so it keeps responding while the daemon restarts.

worker/agent/status/node_health.py decides the state. It is the only entry of a map, which changes without a reload.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum
from pathlib import Path

import structlog

from common.errors import Unavailable
from worker.proxy.layout import HEALTH_KEY, HEALTH_MAP, HEALTH_PORT_FILE
from worker.proxy.process import HAProxyProcesses
from worker.proxy.saved_setting import SavedSetting

log = structlog.get_logger()


class NodeHealth(StrEnum):
    """Lists the bodies of the response. All but OK have status 503."""

    OK = "ok"
    ISOLATED = "isolated"
    SHUTTING_DOWN = "shutting-down"


class ProxyHealth:
    """Holds the health `port`, which is 0 if it is disabled, and the `error` that keeps this node from listening on it.

    The port is saved in `directory`, because a node that boots while no manager is up still serves its routes.
    """

    def __init__(self, processes: HAProxyProcesses, directory: Path, on_change: Callable[[], None]) -> None:
        self._processes = processes
        self._on_change = on_change
        self._state = NodeHealth.OK
        self._sent: tuple[int, NodeHealth] | None = None  # with the PID that received it
        self._saved_port = SavedSetting(directory / HEALTH_PORT_FILE, "0")
        self.port = 0
        self.error = ""

    def load(self) -> None:
        """Read the port and the state that a previous daemon left."""
        with suppress(ValueError):
            self.port = int(self._saved_port.load())
        with suppress(ValueError):
            self._state = NodeHealth(self._processes.read_file(HEALTH_MAP).decode().removeprefix(HEALTH_KEY).strip())

    def set_state(self, state: NodeHealth) -> None:
        if state != self._state and self.port:
            log.info("health URL changed", state=state.value)
            self._on_change()
        self._state = state

    async def save_port(self) -> None:
        await self._saved_port.save(str(self.port))

    async def publish_state(self) -> bool:
        """Pass the state to the active process and to its successors. Return False if the former has not received it."""
        pid = self._processes.pid
        state = self._state
        self._processes.write_files({HEALTH_MAP: f"{HEALTH_KEY} {state}\n".encode()})
        if pid and self._sent != (pid, state):
            try:
                # A process that has no health port yet rejects this. Its successor reads the file.
                await self._processes.runtime_api(pid).run_commands([f"set map {HEALTH_MAP} {HEALTH_KEY} {state}"])
            except Unavailable:
                return False
            self._sent = (pid, state)
        return True
