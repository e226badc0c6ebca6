"""Prints the average and peak of the recorded resource usage of services and nodes."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from cli.show.listing import ColumnsOf, print_list
from common.text.sizes import format_binary_size, format_size

if TYPE_CHECKING:
    from common.responses.usage import UsageSeriesJson

_POINT_FIELDS = ("At", "Seconds", "CPU", "Memory")
_DEFAULT_COLUMNS = ["Name", "CPUAvg", "CPUPeak", "MemAvg", "MemPeak"]


def print_usage_history(items: list[UsageSeriesJson], form: str, *, nodes: bool) -> None:
    """Print the usage history in the `--format` given by `form`. JSON output includes all data points."""
    extra = "Disk" if nodes else "Net"
    if form == "json":
        for item in items:
            points = [
                dict(zip((*_POINT_FIELDS, "Disk" if nodes else "Network"), point, strict=True))
                for point in item["Points"]
            ]
            print(json.dumps({**item, "Points": points}, ensure_ascii=False))
        return
    print_list(items, _columns(nodes), [*_DEFAULT_COLUMNS, f"{extra}Avg", f"{extra}Peak"], form=form)


def _columns(nodes: bool) -> ColumnsOf[UsageSeriesJson]:
    rate = format_binary_size if nodes else lambda number: f"{format_size(number, 3)}/s"
    extra = ("Disk", "DISK") if nodes else ("Net", "NET")
    columns: dict[str, tuple[str, Callable[[UsageSeriesJson], str]]] = {
        "ID": ("ID", lambda i: i["ID"]),
        "Name": ("NAME", lambda i: i["Name"]),
    }
    kinds = (
        (2, "CPU", "CPU", lambda number: f"{100 * number:.2f}%"),
        (3, "Mem", "MEM", format_binary_size),
        (4, *extra, rate),
    )
    for index, field, title, render in kinds:
        columns[f"{field}Avg"] = f"{title} AVG", _aggregate_column(index, render, weighted_average)
        columns[f"{field}Peak"] = f"{title} PEAK", _aggregate_column(index, render, peak_usage)
    return columns


def _aggregate_column(index: int, render: Any, aggregate: Any) -> Callable[[UsageSeriesJson], str]:
    return lambda item: render(aggregate(item["Points"], index)) if item["Points"] else "--"


def weighted_average(points: list[list[float]], index: int) -> float:
    """Return the average of the value at `index`, weighted by each point's duration."""
    return sum(point[1] * point[index] for point in points) / sum(point[1] for point in points)


def peak_usage(points: list[list[float]], index: int) -> float:
    return max(point[index] for point in points)
