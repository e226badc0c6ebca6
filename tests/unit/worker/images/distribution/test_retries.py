"""Tests how often a failed registry connection is retried."""

from typing import Any, cast

import aiohttp
import pytest

from common.errors import Unavailable
from worker.images.distribution import repository
from worker.images.distribution.repository import RetryState
from worker.images.distribution.retry import MAX_ATTEMPTS


@pytest.mark.parametrize(("reached", "tries"), [(False, 2), (True, MAX_ATTEMPTS)])
async def test_previously_reachable_registry_gets_more_retries(
    monkeypatch: pytest.MonkeyPatch, reached: bool, tries: int
) -> None:
    pauses = list[float]()

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)

    monkeypatch.setattr(repository.asyncio, "sleep", sleep)  # type: ignore[attr-defined]
    refused = aiohttp.ClientConnectorError(cast(Any, None), ConnectionRefusedError("connection refused"))
    monkeypatch.setattr(aiohttp.ClientConnectorError, "__str__", lambda error: "connection refused")
    attempts = RetryState("example.com", reached=reached)
    for _ in range(tries - 1):
        await attempts.wait_or_raise(refused)
    with pytest.raises(Unavailable, match="is unreachable"):
        await attempts.wait_or_raise(refused)
    assert len(pauses) == tries - 1
