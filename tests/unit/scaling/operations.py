"""Counts the operations of each product function, which is a measure of work that does not depend on the machine."""

import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from types import CodeType, FrameType
from typing import Any

from tests.unit.scaling.request_lists import REPO

MAX_GROWTH = 15  # for ten times the input
_REPO_PREFIX, _PRODUCT_DIRS = f"{REPO}/", ("common/", "manager/", "worker/")


@contextmanager
def count_lines() -> Iterator[Counter[str]]:
    """Count the lines that each product function executes in this thread. A scan within one C call counts as one line."""
    tracers: dict[int, Any] = {}  # by ID of the code object, which is faster to hash; None outside the product
    traced: list[CodeType] = []  # keeps those IDs from being reused
    totals: Counter[str] = Counter()

    def create_tracer(code: CodeType) -> Any:
        def trace_line(frame: FrameType, event: str, argument: object) -> Any:
            totals[name] += 1
            return trace_line

        traced.append(code)
        name = f"{code.co_filename.removeprefix(_REPO_PREFIX)}:{code.co_qualname}"
        return trace_line if name.startswith(_PRODUCT_DIRS) else None

    def trace_call(frame: FrameType, event: str, argument: object) -> Any:
        try:
            return tracers[id(frame.f_code)]
        except KeyError:
            return tracers.setdefault(id(frame.f_code), create_tracer(frame.f_code))

    previous = sys.gettrace()
    sys.settrace(trace_call)
    try:
        yield totals
    finally:
        sys.settrace(previous)


def superlinear_functions(few: Counter[str], many: Counter[str], count: int) -> dict[str, tuple[int, int]]:
    """Return the functions whose work grew by more than MAX_GROWTH from `count` to ten times as many entries, with both counts.

    Comparing functions separately keeps a quadratic one from hiding in the total. A function that hardly ran with the small
    input is compared with a baseline of a few lines per entry.
    """
    return {name: (few[name], lines) for name, lines in many.items() if lines > MAX_GROWTH * max(few[name], 10 * count)}
