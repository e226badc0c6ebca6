"""Works around asyncio bugs in Python before 3.11.4, which Debian 12 ships. Call `patch_asyncio` before starting an event loop."""

from __future__ import annotations

import asyncio
import asyncio.sslproto
import asyncio.timeouts
import sys
from types import TracebackType
from typing import Any


def patch_asyncio() -> None:
    if sys.version_info < (3, 11, 4):
        asyncio.timeouts.Timeout = Timeout  # type: ignore[misc]
        asyncio.sslproto._SSLProtocolTransport.abort = _abort  # type: ignore[assignment, method-assign]


class Timeout(asyncio.Timeout):  # type: ignore[misc] # final only for type checkers
    """Raises TimeoutError even in a task that survived an earlier cancellation, such as a TaskGroup that failed while exiting.

    The unpatched class raises CancelledError for every later timeout in such a task.
    """

    async def __aenter__(self) -> Timeout:
        await super().__aenter__()
        self._cancellations_at_entry = _pending_cancellations()
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await super().__aexit__(exc_type, error, trace)
        if (
            self.expired()
            and exc_type is asyncio.CancelledError
            and _pending_cancellations() <= self._cancellations_at_entry
        ):
            raise TimeoutError from error


def _pending_cancellations() -> int:
    task = asyncio.current_task()
    assert task is not None
    return task.cancelling()


def _abort(transport: Any) -> None:
    """Abort the transport, unless closing it twice has already detached its protocol."""
    if transport._ssl_protocol is not None:
        _original_abort(transport)


_original_abort = asyncio.sslproto._SSLProtocolTransport.abort
