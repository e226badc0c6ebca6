"""Tests the limit on failed sign-ins at the dashboard's domain."""

import asyncio
from unittest.mock import MagicMock

import pytest

from common.api.anonymous_budget import source_of_address
from common.errors import Unauthorized
from worker.api.domain import failed_sign_ins
from worker.api.domain.failed_sign_ins import (
    FAILURE_WINDOW,
    MAX_FAILURES,
    MAX_FAILURES_PER_SOURCE,
    FailedSignInLimit,
    ProviderQueue,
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


async def test_codes_of_one_source_take_turns_but_others_do_not() -> None:
    queue = ProviderQueue()
    redeemed = []

    async def redeem(address: str, code: str) -> None:
        async with queue.take_turn(MagicMock(), address):
            redeemed.append(code)
            await asyncio.sleep(0)

    await asyncio.gather(redeem("192.0.2.1", "first"), redeem("192.0.2.1", "second"), redeem("192.0.2.2", "other"))
    assert redeemed == ["first", "other", "second"]


async def test_valid_code_does_not_wait_for_the_pauses_of_failures(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failed_sign_ins, "PROVIDER_FAILURE_PAUSE", 3600)
    queue = ProviderQueue()

    async def fail() -> None:
        async with queue.take_turn(MagicMock(), "192.0.2.1"):
            raise Unauthorized("the provider rejected the code")

    flood = [asyncio.create_task(fail()) for _ in range(20)]
    await asyncio.sleep(0)
    async with asyncio.timeout(10), queue.take_turn(MagicMock(), "192.0.2.1"):
        assert not any(failure.done() for failure in flood)

    for failure in flood:
        failure.cancel()
    await asyncio.wait(flood)
