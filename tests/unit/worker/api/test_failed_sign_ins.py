"""Tests the limit on failed sign-ins at the dashboard's domain."""

import asyncio
from contextlib import suppress
from unittest.mock import MagicMock

import pytest

from common.errors import Unauthorized
from worker.api.domain import failed_sign_ins
from worker.api.domain.failed_sign_ins import (
    FAILURE_WINDOW,
    MAX_FAILURES,
    MAX_FAILURES_PER_SOURCE,
    FailedSignInLimit,
    ProviderQueue,
    source_of_address,
)


def test_limit_applies_to_one_source_until_the_window_ends() -> None:
    limit = FailedSignInLimit()
    admitted = [limit.admit_failure("192.0.2.1", 0.0) for _ in range(2 * MAX_FAILURES)]
    assert sum(admitted) == MAX_FAILURES_PER_SOURCE
    assert limit.admit_failure("192.0.2.2", 0.0)
    assert not limit.admit_failure("192.0.2.1", FAILURE_WINDOW - 1)
    assert limit.admit_failure("192.0.2.1", FAILURE_WINDOW)


def test_many_sources_neither_grow_the_table_nor_exceed_the_total() -> None:
    limit = FailedSignInLimit()
    admitted = [limit.admit_failure(str(source), 0.0) for source in range(10 * MAX_FAILURES)]
    assert sum(admitted) == MAX_FAILURES
    assert len(limit._failures) == MAX_FAILURES


def test_addresses_of_one_ipv6_network_share_a_limit() -> None:
    assert source_of_address("2001:db8::1") == source_of_address("2001:db8::ffff:2")
    assert source_of_address("2001:db8::1") != source_of_address("2001:db8:0:1::1")
    assert source_of_address("192.0.2.1") != source_of_address("192.0.2.2")


async def test_codes_of_one_source_wait_for_its_failures_but_others_do_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failed_sign_ins, "PROVIDER_FAILURE_PAUSE", 0.01)
    queue = ProviderQueue()
    redeemed = []

    async def redeem(address: str, code: str) -> None:
        with suppress(Unauthorized):
            async with queue.take_turn(MagicMock(), address):
                redeemed.append(code)
                if code == "invalid":
                    raise Unauthorized("the provider rejected the code")

    await asyncio.gather(redeem("192.0.2.1", "invalid"), redeem("192.0.2.1", "valid"), redeem("192.0.2.2", "other"))
    assert redeemed == ["invalid", "other", "valid"]
