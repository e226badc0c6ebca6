"""Makes a task's registry requests with its credentials, and with the managers' record that the registry accepted them before."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

from common.errors import ShoalError
from common.text.image_reference import ImageReference
from worker.host.registry_errors import PullDenied
from worker.images.distribution.credentials import RegistryCredentials, try_credentials

MANAGER_TIMEOUT = 5.0  # seconds; afterward, the task depends on its registry alone


class AcceptedImageRecords(Protocol):
    """Reads and writes the records of manager/api/accepted_images.py. Both methods raise ShoalError."""

    async def find_accepted_digest(self, task_id: str, image: str) -> str:
        """Return the digest that the registry last accepted for the task's service, or ""."""

    async def put_accepted_image(self, task_id: str, image: str, digest: str) -> None:
        """Record the digest. An empty one deletes the service's records for the image's repository."""


@dataclass(frozen=True)
class TaskRegistryAccess:
    """Holds what gives a task access to one image. Without `records`, only the registry itself does."""

    task_id: str
    reference: ImageReference
    credentials: list[RegistryCredentials]
    records: AcceptedImageRecords | None = None

    async def run(self, request: Callable[[RegistryCredentials, str], Awaitable[object]]) -> None:
        """Call `request` with each set of credentials and the accepted digest, until one is not denied."""
        recorded_digest = await self._find_accepted_digest()
        is_denied = False

        async def attempt(credentials: RegistryCredentials) -> None:
            nonlocal is_denied
            try:
                await request(credentials, "" if is_denied else recorded_digest)
            except PullDenied:
                is_denied = True  # a rate limit on the anonymous attempt must not override this
                raise

        try:
            await try_credentials(self.credentials, attempt)
        except ShoalError:
            if is_denied and recorded_digest:
                await self._delete_record()
            raise

    async def _find_accepted_digest(self) -> str:
        if self.records is not None:
            with suppress(ShoalError, TimeoutError):
                async with asyncio.timeout(MANAGER_TIMEOUT):
                    return await self.records.find_accepted_digest(self.task_id, str(self.reference))
        return ""

    async def _delete_record(self) -> None:
        if self.records is not None:
            with suppress(ShoalError, TimeoutError):
                async with asyncio.timeout(MANAGER_TIMEOUT):
                    await self.records.put_accepted_image(self.task_id, str(self.reference), "")
