"""Formats the measurements as a table or as JSON, with the worst ratio first."""

from __future__ import annotations

import json
import math
import statistics
import textwrap
from collections.abc import Iterable
from dataclasses import dataclass, field

from bench.everyday.table import SHOAL_COLUMNS, Column

FLOOR = "floor"
_ROW_FORMAT = "{:<11} {:<58} {:>9} {:>8} {:>8}  {}"


@dataclass
class Measurement:
    """The result of one row. `seconds` and `failures` are indexed by column, or by FLOOR."""

    area: str
    name: str
    floor: str = ""
    seconds: dict[str, list[float]] = field(default_factory=dict)
    failures: dict[str, str] = field(default_factory=dict)
    exceeded_limit: float = 0  # the seconds within which Docker did not finish

    def record(self, column: str, seconds: float) -> None:
        self.seconds.setdefault(column, []).append(seconds)

    def median(self, column: str) -> float | None:
        if column in self.failures or column not in self.seconds:
            return None
        return statistics.median(self.seconds[column])

    @property
    def baseline(self) -> float | None:
        if self.exceeded_limit:
            return None
        return self.median(FLOOR if self.floor else Column.DOCKER)

    def ratio(self, column: Column) -> float | None:
        seconds = self.median(column)
        return seconds / self.baseline if seconds and self.baseline else None

    @property
    def worst_ratio(self) -> float:
        if self.failures:
            return math.inf
        return max(self.ratio(column) or 0 for column in SHOAL_COLUMNS)


def format_table(measurements: Iterable[Measurement]) -> str:
    header = _ROW_FORMAT.format("area", "operation", "baseline", "daemon", "client", "floor")
    return "\n".join([header, *map(_format_row, _worst_first(measurements))])


def format_json(measurements: Iterable[Measurement]) -> str:
    return "\n".join(json.dumps(_json_fields(measurement)) for measurement in _worst_first(measurements))


def format_progress(measurement: Measurement, elapsed: float) -> str:
    failures = (textwrap.indent(f"{column}: {text}", " " * 8) for column, text in measurement.failures.items())
    return "\n".join([f"{elapsed:4.0f} s  {_format_row(measurement)}", *failures])


def _worst_first(measurements: Iterable[Measurement]) -> list[Measurement]:
    return sorted(measurements, key=lambda measurement: measurement.worst_ratio, reverse=True)


def _json_fields(measurement: Measurement) -> dict[str, object]:
    return vars(measurement) | {"ratios": {column: measurement.ratio(column) for column in SHOAL_COLUMNS}}


def _format_row(measurement: Measurement) -> str:
    baseline = _format_time(measurement.baseline)
    if measurement.exceeded_limit:
        baseline = f"> {measurement.exceeded_limit:.0f} s"
    note = f"FAILED: {', '.join(measurement.failures)}" if measurement.failures else measurement.floor
    cells = (_format_cell(measurement, column) for column in SHOAL_COLUMNS)
    return _ROW_FORMAT.format(measurement.area, measurement.name, baseline, *cells, note).rstrip()


def _format_cell(measurement: Measurement, column: Column) -> str:
    """Return the column's ratio, or its time if there is no baseline."""
    ratio = measurement.ratio(column)
    return f"{ratio:.2f}" if ratio else _format_time(measurement.median(column))


def _format_time(seconds: float | None) -> str:
    return "" if seconds is None else f"{seconds * 1000:.0f} ms"
