"""Defines benchmark results and their output formats."""

from __future__ import annotations

import statistics
from collections.abc import Callable

import msgspec

_ROW_FORMAT = "{:<36} {:>9} {:<6}  {:<18} {:>9} {:>6}"
TABLE_HEADER = _ROW_FORMAT.format("figure", "value", "unit", "peer", "peer's", "ratio")


class BenchResult(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One result: `value` in `unit`, with the value of the reference `peer` if one was measured."""

    name: str
    value: float
    unit: str
    peer: str = ""
    peer_value: float | None = None

    @property
    def ratio(self) -> float | None:
        return self.value / self.peer_value if self.peer_value else None


def format_json_line(figure: BenchResult) -> str:
    fields = msgspec.to_builtins(figure)
    if figure.ratio is not None:
        fields["ratio"] = round(figure.ratio, 3)
    return msgspec.json.encode(fields).decode()


def format_table_row(figure: BenchResult) -> str:
    """Return the figure's row. Columns have fixed widths, because each row is printed as it is measured."""
    ratio = "" if figure.ratio is None else f"{figure.ratio:.2f}"
    peer_value = "" if figure.peer_value is None else f"{figure.peer_value:.1f}"
    return _ROW_FORMAT.format(figure.name, f"{figure.value:.1f}", figure.unit, figure.peer, peer_value, ratio).rstrip()


def interleaved_medians(count: int, *measurements: Callable[[], float]) -> list[float]:
    """Return the median of each measurement over `count` rounds. They are interleaved so that all see the same load."""
    taken: list[list[float]] = [[] for _ in measurements]
    for _ in range(count):
        for values, measure in zip(taken, measurements, strict=True):
            values.append(measure())
    return [statistics.median(values) for values in taken]
