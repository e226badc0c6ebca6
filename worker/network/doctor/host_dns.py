"""Passes a change of the host's DNS configuration on to the running containers, as when a laptop joins another network."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import structlog

from common.errors import ShoalError
from common.fs.file_stamp import read_file_stamp
from worker.network.names import files
from worker.network.sandbox.sandboxes import NetworkSandboxes

log = structlog.get_logger()


@dataclass(eq=False)
class HostDnsFollower:
    sandboxes: NetworkSandboxes

    def __post_init__(self) -> None:
        self._applied_stamps: list[str] | None = None

    async def check(self) -> None:
        """Apply the host's configuration if it was written. While it names no server, containers keep the last ones.

        Comparing contents would miss a change that was undone, during which a container may have started.
        """
        stamps = [read_file_stamp(path) for path in (files.HOST_RESOLV_CONF, files.SYSTEMD_RESOLV_CONF)]
        if stamps == self._applied_stamps:
            return

        servers = files.read_host_resolv_conf().servers
        if not servers:
            return

        if self._applied_stamps is not None:
            log.info("the host's DNS configuration was updated", servers=servers)
        self._applied_stamps = stamps
        for record in self.sandboxes.all():
            try:
                self.sandboxes.refresh_dns(record.id)
            except (ShoalError, OSError) as error:
                log.warning("failed to update container DNS", container=record.id, error=str(error))
                self._applied_stamps = None
            await asyncio.sleep(0)  # each container needs a few file operations
