"""Tests computing usage rates from nodes' counters."""

import json
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from common.auth import caller
from common.auth.caller import Caller
from worker.api.tunnel.usage import UsageCounters, UsageSample, UsageScopeFilter, encode_usage_line
from worker.engine.http_stats import HttpStats

SECOND = 10**9


def compute_rates(
    before: dict[str, UsageSample], now: dict[str, UsageSample]
) -> tuple[dict[str, list[float]], dict[str, list[float]]]:
    rates = json.loads(encode_usage_line(before, now))
    return rates["nodes"], rates["tasks"]


def test_rates_use_each_nodes_own_clock() -> None:
    before = {
        "a": UsageSample(100.0, UsageCounters(0, 5), {"t1": UsageCounters(0, 1, 1000, 0), "gone": UsageCounters(0, 1)}),
        "b": UsageSample(9.0, UsageCounters(0, 5), {}),
    }
    now = {
        "a": UsageSample(
            104.0, UsageCounters(6 * SECOND, 7), {"t1": UsageCounters(SECOND, 2, 5000, 400), "new": UsageCounters(1, 1)}
        ),
        "b": UsageSample(11.0, UsageCounters(SECOND, 8), {}),
        "c": UsageSample(1.0, UsageCounters(1, 1), {"t9": UsageCounters(1, 1)}),
    }
    assert compute_rates(before, now) == ({"a": [1.5, 7], "b": [0.5, 8]}, {"t1": [0.25, 2, 1000, 100]})


def test_counter_reset_after_a_restart_yields_no_negative_rate() -> None:
    sample = UsageSample(5.0, UsageCounters(9 * SECOND, 5), {"t": UsageCounters(9 * SECOND, 1, 9, 9)})
    assert compute_rates({"a": sample}, {"a": UsageSample(1.0, UsageCounters(SECOND, 5), {})}) == ({}, {})
    restarted = UsageSample(6.0, UsageCounters(9 * SECOND, 5), {"t": UsageCounters(SECOND, 1, 1, 1)})
    assert compute_rates({"a": sample}, {"a": restarted}) == ({"a": [0.0, 5]}, {"t": [0.0, 1, 0, 0]})


def test_http_response_rates_are_summed_across_nodes() -> None:
    """A new proxy process counts from 0. Responses served before a service's first sample are excluded."""

    def sample_at(timestamp: float, **web: HttpStats) -> UsageSample:
        return UsageSample(timestamp, UsageCounters(1, 1), {}, web=web)

    before = {
        "a": sample_at(10, shop=HttpStats([0, 100, 0, 0, 0], 0, 0.1)),
        "b": sample_at(10, shop=HttpStats([0, 90, 0, 9, 1], 5, 0.1)),
    }
    now = {
        "a": sample_at(14, shop=HttpStats([0, 112, 0, 0, 4], 2, 0.1), new=HttpStats([0, 500, 0, 0, 0], 0, 0.1)),
        "b": sample_at(12, shop=HttpStats([0, 12, 0, 0, 0], 0, 0.3)),
    }
    assert json.loads(encode_usage_line(before, now))["web"] == {"shop": [[0, 9, 0, 0, 1], 0.5, pytest.approx(0.22)]}


async def test_users_of_stacks_see_their_own_tasks() -> None:
    """The manager is queried for ownership only when new tasks or services appear."""
    query_manager = AsyncMock(return_value=[{"ID": "t1"}])
    samples = {"a": UsageSample(5.0, UsageCounters(1, 1), {"t1": UsageCounters(1, 1), "others": UsageCounters(1, 1)})}
    caller.set_caller(Caller("alice", "deploy", ("shop",)))
    scope_filter = UsageScopeFilter(query_manager)
    assert [{*(await scope_filter.filter_samples(samples))["a"].tasks} for _ in range(3)] == [{"t1"}] * 3
    assert query_manager.await_count == 1
    extended = {**samples, "b": UsageSample(5.0, UsageCounters(1, 1), {"t2": UsageCounters(1, 1)})}
    query_manager.return_value = [{"ID": "t1"}, {"ID": "t2"}]
    assert {*(await scope_filter.filter_samples(extended))["b"].tasks} == {"t2"}
    web = HttpStats([0, 1, 0, 0, 0], 0, 0.1)
    query_manager.return_value = [{"ID": "s1", "Spec": {"Name": "shop_web"}}]
    samples["a"] = replace(samples["a"], web={"shop_web": web, "blog_web": web})
    assert (await scope_filter.filter_samples(samples))["a"].web == {"shop_web": web}
    caller.set_caller(Caller("vera", "view"))
    assert await scope_filter.filter_samples(samples) == samples
