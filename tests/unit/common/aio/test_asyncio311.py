"""Tests asyncio behavior that must be the same on all supported Python versions."""

import asyncio
import asyncio.sslproto
from contextlib import suppress
from unittest.mock import Mock

import pytest

from common.aio import asyncio311


async def _suppress_cancellation() -> None:
    task = asyncio.current_task()
    assert task is not None
    task.cancel()
    with suppress(asyncio.CancelledError):
        await asyncio.sleep(0)
    assert task.cancelling() == 1


@pytest.mark.parametrize("limit", [asyncio.timeout_at, asyncio311.Timeout])
async def test_timeout_raises_timeout_error_after_suppressed_cancellation(limit: type[asyncio311.Timeout]) -> None:
    await _suppress_cancellation()
    with pytest.raises(TimeoutError):
        async with limit(asyncio.get_running_loop().time()):
            await asyncio.sleep(10)


async def test_external_cancellation_is_not_converted_to_timeout() -> None:
    async def wait() -> None:
        async with asyncio.timeout(0.01) as limit:
            try:
                await asyncio.sleep(10)
            finally:
                assert limit.expired()
                waiting.cancel()

    waiting = asyncio.create_task(wait())
    with pytest.raises(asyncio.CancelledError):
        await waiting


async def test_a_connection_that_was_closed_twice_can_be_aborted() -> None:
    transport = asyncio.sslproto._SSLProtocolTransport(asyncio.get_running_loop(), Mock())
    transport.close()
    transport.close()
    transport.abort()
