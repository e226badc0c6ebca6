"""Tests that a rendezvous works whether the producer or the consumer arrives first."""

import asyncio

import pytest

from common.aio import rendezvous
from common.aio.rendezvous import Rendezvous


async def test_offer_reaches_early_and_late_waiters_and_is_taken_once(monkeypatch: pytest.MonkeyPatch) -> None:
    offers: Rendezvous[int] = Rendezvous()
    early = asyncio.create_task(offers.get("build"))
    await asyncio.sleep(0)
    with offers.offer("other", 1), offers.offer("build", 2):
        assert await early == await offers.get("build", take=True) == 2
        monkeypatch.setattr(rendezvous, "OFFER_TIMEOUT", 0.0)
        with pytest.raises(TimeoutError):
            await offers.get("build")
    with pytest.raises(TimeoutError):
        await offers.get("other")
