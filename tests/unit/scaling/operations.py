"""Counts the operations of each product function, which is a measure of work that does not depend on the machine."""

import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

from tests.unit.scaling.request_lists import REPO

MAX_GROWTH = 15  # for ten times the input
_PRODUCT_DIRS = tuple(f"{REPO}/{package}/" for package in ("common", "manager", "worker"))


@contextmanager
def count_lines() -> Iterator[Counter[str]]:
    """Count the lines that each product function executes in this thread. A scan within one C call counts as one line."""
    by_code: dict[Any, list[Any]] = {}
    totals: Counter[str] = Counter()

    def create_tracer() -> list[Any]:
        def trace_line(frame: FrameType, event: str, argument: object) -> Any:
            entry[1] += 1
            return trace_line

        entry: list[Any] = [trace_line, 0]
        return entry

    def trace_call(frame: FrameType, event: str, argument: object) -> Any:
        code = frame.f_code
        if not code.co_filename.startswith(_PRODUCT_DIRS):
            return None
        key = code.co_filename, code.co_qualname
        return (by_code.get(key) or by_code.setdefault(key, create_tracer()))[0]

    previous = sys.gettrace()
    sys.settrace(trace_call)
    try:
        yield totals
    finally:
        sys.settrace(previous)
        for (file, name), (_, lines) in by_code.items():
            totals[f"{file.removeprefix(f'{REPO}/')}:{name}"] = lines


def superlinear_functions(few: Counter[str], many: Counter[str], count: int) -> dict[str, tuple[int, int]]:
    """Return the functions whose work grew by more than MAX_GROWTH from `count` to ten times as many entries, with both counts.

    Comparing functions separately keeps a quadratic one from hiding in the total. A function that hardly ran with the small
    input is compared with a baseline of a few lines per entry.
    """
    return {name: (few[name], lines) for name, lines in many.items() if lines > MAX_GROWTH * max(few[name], 10 * count)}
