"""Restarts background tasks after failures."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from common.aio.backoff import Backoff
from common.errors import ShoalError, leaf_exceptions

log = structlog.get_logger()
_RETRY_DELAYS = (1.0, 60.0)  # initial and maximum, in seconds
_BACKOFF_RESET_AFTER = 60.0  # seconds of running after which the backoff resets


async def supervise(name: str, work: Callable[[], Awaitable[None]]) -> None:
    """Run `work` until it returns, restarting it with exponential backoff after a ShoalError or OSError.

    Failures such as a full disk or a killed helper process must not stop the daemon.
    """
    clock, backoff = asyncio.get_running_loop().time, Backoff(*_RETRY_DELAYS)
    while True:
        started_at, reason = clock(), ""
        try:
            await work()
            return
        except* (ShoalError, OSError) as errors:
            reason = "; ".join(str(error) or type(error).__name__ for error in leaf_exceptions(errors))
        if clock() - started_at > _BACKOFF_RESET_AFTER:
            backoff.reset()
        log.warning("background task failed, retrying", work=name, error=reason, seconds=backoff.delay)
        await asyncio.sleep(backoff.next_delay())
