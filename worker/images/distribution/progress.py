"""Reports transfer progress as Docker's JSON messages. Slow readers get only the latest byte count for each layer."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import suppress
from typing import Any

from common.text.sizes import format_size

ProgressMessage = dict[str, Any]
_UPDATE_INTERVAL = 0.1  # minimum seconds between byte counts for one layer


class TransferProgressReporter:
    """Queues progress messages. Status messages are always kept; unread byte counts (`progressDetail`) are overwritten."""

    def __init__(self) -> None:
        self._pending: dict[object, ProgressMessage] = {}
        self._ready = asyncio.Event()
        self._last_update_time: dict[str, float] = {}
        self._closed = False

    def report_status(self, status: str, id: str = "", **extra: Any) -> None:
        message: ProgressMessage = {"status": status, **({"id": id} if id else {}), **extra}
        self._put(object(), message)

    def report_layer_status(self, status: str, id: str) -> None:
        """Report a layer's new status and discard its unread byte count, which is now stale."""
        self._pending.pop(id, None)
        self._last_update_time.pop(id, None)
        self.report_status(status, id, progressDetail={})

    def report_bytes(self, status: str, id: str, current: int, total: int) -> None:
        now = time.monotonic()
        if now - self._last_update_time.get(id, 0.0) >= _UPDATE_INTERVAL:
            self._last_update_time[id] = now
            self._put(id, progress_message(status, id, current, total))

    def report_aux(self, value: ProgressMessage) -> None:
        self._put(object(), {"progressDetail": {}, "aux": value})

    def put(self, message: ProgressMessage) -> None:
        self._put(object(), message)

    @property
    def pending_count(self) -> int:
        return len(self._pending)

    def _put(self, key: object, message: ProgressMessage) -> None:
        self._pending[key] = message
        self._ready.set()

    def close(self) -> None:
        self._closed = True
        self._ready.set()

    async def messages(self) -> AsyncGenerator[ProgressMessage, None]:
        while True:
            self._ready.clear()
            while self._pending:
                key = next(iter(self._pending))
                yield self._pending.pop(key)
            if self._closed:
                return
            await self._ready.wait()


async def stream_progress(
    work: Callable[[TransferProgressReporter], Awaitable[None]],
) -> AsyncGenerator[ProgressMessage, None]:
    """Run `work`, yield its messages and propagate its errors. Closing the generator cancels `work`."""
    progress = TransferProgressReporter()

    async def run() -> None:
        try:
            await work(progress)
        finally:
            progress.close()

    task = asyncio.ensure_future(run())
    try:
        async for message in progress.messages():
            yield message
        await task
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.wait([task])


def progress_message(status: str, id: str, current: int, total: int) -> ProgressMessage:
    """Build a progress message with byte counts and the text bar that many clients print."""
    detail = {"current": current, "total": total}
    return {"status": status, "progressDetail": detail, "progress": _format_bar(current, total), "id": id}


def _format_bar(current: int, total: int) -> str:
    """Format a progress bar such as "[=====>     ]  1.2MB/5MB"."""
    if total <= 0:
        return format_size(current)
    filled = min(50, 50 * current // total)
    arrow = "=" * filled + (">" if filled < 50 else "")
    return f"[{arrow:<50}]  {format_size(current)}/{format_size(total)}"
