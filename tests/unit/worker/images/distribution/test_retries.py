"""Tests how often a failed registry connection is retried."""

from typing import Any, cast

import aiohttp
import pytest

from common.errors import Unavailable
from worker.images.distribution import repository
from worker.images.distribution.repository import RegistryRetryState
from worker.images.distribution.retry import MAX_ATTEMPTS


@pytest.mark.parametrize(("reached", "max_attempts"), [(False, 2), (True, MAX_ATTEMPTS)])
async def test_previously_reachable_registry_gets_more_retries(
    monkeypatch: pytest.MonkeyPatch, reached: bool, max_attempts: int
) -> None:
    delays = list[float]()

    async def sleep(seconds: float) -> None:
        delays.append(seconds)

    monkeypatch.setattr(repository.asyncio, "sleep", sleep)  # type: ignore[attr-defined]
    refused = aiohttp.ClientConnectorError(cast(Any, None), ConnectionRefusedError("connection refused"))
    monkeypatch.setattr(aiohttp.ClientConnectorError, "__str__", lambda error: "connection refused")
    retry_state = RegistryRetryState("example.com", reached=reached)
    for _ in range(max_attempts - 1):
        await retry_state.wait_or_raise(refused)
    with pytest.raises(Unavailable, match="is unreachable"):
        await retry_state.wait_or_raise(refused)
    assert len(delays) == max_attempts - 1
