"""Defines the interface through which membership controls the local manager process."""

from __future__ import annotations

from typing import Protocol

from common.identity import NodeIdentity
from common.identity.manager_start import ManagerStartParams


class ManagerProcess(Protocol):
    """Controls this node's manager child process. shoal/supervisor.py implements it."""

    def set_desired(self, start: ManagerStartParams | None) -> None:
        """Run a manager with these parameters, restarting it if it is already running. None stops it."""

    def update(self, identity: NodeIdentity) -> None:
        """Send the running manager a new certificate, trust roots or manager list."""

    async def wait_stopped(self) -> None:
        """Wait until the manager has exited, after `set_desired(None)`."""
