"""Passes a change of the host's DNS configuration on to the running containers, as when a laptop joins another network."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import structlog

from common.errors import ShoalError
from worker.network.names import files
from worker.network.names.files import ResolvConf
from worker.network.sandbox.sandboxes import NetworkSandboxes

log = structlog.get_logger()


@dataclass(eq=False)
class HostDnsFollower:
    sandboxes: NetworkSandboxes

    def __post_init__(self) -> None:
        self._applied: tuple[ResolvConf, ResolvConf] | None = None

    async def check(self) -> None:
        """Apply the host's configuration if it has changed. While it names no server, containers keep the last ones."""
        host = files.read_host_resolv_conf()
        current = (host, files.bypass_stub_resolver(host))
        if current == self._applied or not host.servers:
            return

        if self._applied is not None:
            log.info("the host's DNS configuration has changed", servers=host.servers)
        self._applied = current
        for record in self.sandboxes.all():
            try:
                self.sandboxes.refresh_dns(record.id)
            except (ShoalError, OSError) as error:
                log.warning("failed to update container DNS", container=record.id, error=str(error))
                self._applied = None
            await asyncio.sleep(0)  # each container needs a few file operations
