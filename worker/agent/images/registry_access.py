"""Makes a task's registry requests with its credentials, and with the managers' record that the registry accepted them before."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

from common.errors import ShoalError
from common.model import Task
from common.text.image_reference import ImageReference
from worker.images.distribution.credentials import RegistryCredentials, try_credentials

MANAGER_TIMEOUT = 5.0  # seconds; afterward, the task depends on its registry alone


class AcceptedImageRecords(Protocol):
    """Reads and writes the records of manager/api/images/accepted_images.py. Both methods raise ShoalError."""

    async def find_accepted_digest(self, task_id: str, image: str) -> str:
        """Return the digest that the registry last accepted for the task's service, or ""."""

    async def put_accepted_image(self, task_id: str, image: str, digest: str) -> None:
        """Record that the registry has accepted the digest for the task's service."""


@dataclass(frozen=True)
class TaskRegistryAccess:
    """Holds what gives a task access to one image. Without `records`, only the registry itself does."""

    task: Task
    reference: ImageReference
    credentials: list[RegistryCredentials]
    records: AcceptedImageRecords | None = None

    async def run(self, request: Callable[[RegistryCredentials, str], Awaitable[object]]) -> None:
        """Call `request` with each set of credentials and the accepted digest, until one is not denied."""
        accepted_digest = await self._find_accepted_digest()
        await try_credentials(self.credentials, lambda credentials: request(credentials, accepted_digest))

    async def _find_accepted_digest(self) -> str:
        if self.records is not None:
            with suppress(ShoalError, TimeoutError):
                async with asyncio.timeout(MANAGER_TIMEOUT):
                    return await self.records.find_accepted_digest(self.task.id, str(self.reference))
        return ""
