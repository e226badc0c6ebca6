"""Every list and map that a request can contain has a limit, and the work that it causes grows linearly."""

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from common import limits
from common.api.parse import convert_json_object
from common.errors import InvalidArgument
from common.notation.web import parse_route_labels
from tests.unit.scaling.entries import build_body
from tests.unit.scaling.operations import count_lines, superlinear_functions
from tests.unit.scaling.request_lists import RequestList, request_lists
from tests.unit.scaling.scenarios import Scenario, all_scenarios, prepared_manager, run_scenario

pytestmark = pytest.mark.long

COUNT = 5


@pytest.mark.parametrize("found", request_lists(), ids=str)
def test_list_over_its_limit_is_rejected(found: RequestList, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "_current", limits.InputLimits()._replace(**{found.limit_name: 3}))
    with pytest.raises(InvalidArgument, match="entries, but the limit is 3"):
        convert_json_object(build_body(found.path, 4), found.request)


async def _count_operations(scenario: Scenario, count: int) -> Counter[str]:
    body = scenario.build(count)
    async with prepared_manager(scenario, count) as api:
        with count_lines() as lines:
            await run_scenario(scenario, api, body)
    return lines


@pytest.mark.parametrize("scenario", all_scenarios(), ids=str)
async def test_work_grows_linearly(scenario: Scenario, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_inline(function: Callable[..., Any], *args: Any) -> Any:
        return function(*args)

    monkeypatch.setattr(asyncio, "to_thread", run_inline)  # only this thread is traced
    await _count_operations(scenario, 1)  # work that is done only once per process must not count
    few, many = await _count_operations(scenario, COUNT), await _count_operations(scenario, 10 * COUNT)
    assert many.total() > few.total(), "the scenario does not exercise the list"
    superlinear = superlinear_functions(few, many, COUNT)
    assert not superlinear, str(superlinear)


def test_quadratic_work_is_detected() -> None:
    def count(size: int) -> Counter[str]:
        with count_lines() as lines:
            for _ in range(size):
                parse_route_labels({"shoal.web": "example.com", **dict.fromkeys(map(str, range(size)), "")})
        return lines

    assert [*superlinear_functions(count(COUNT), count(10 * COUNT), COUNT)] == [
        "common/notation/web.py:parse_route_labels"
    ]
