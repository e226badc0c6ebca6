"""Sums the samples in Prometheus text output that match a selector such as jobs_waiting{queue="mail"}."""

from __future__ import annotations

import re
from math import isnan

_LABEL = r'[a-zA-Z_]\w*\s*=\s*"(?:\\.|[^"\\])*"'
_SERIES = re.compile(rf"([a-zA-Z_:][\w:]*)\s*(?:\{{\s*((?:{_LABEL}\s*,?\s*)*)\}})?", re.ASCII)
_PAIR = re.compile(r'([a-zA-Z_]\w*)\s*=\s*"((?:\\.|[^"\\])*)"', re.ASCII)
Series = tuple[str, frozenset[tuple[str, str]]]  # name and labels


def parse_metric_selector(text: str) -> Series:
    """Parse a metric name with optional labels. Raises ValueError."""
    match = _SERIES.fullmatch(text.strip())
    if match is None:
        raise ValueError(f'invalid metric {text!r}: expected a name with optional labels, such as jobs{{queue="mail"}}')
    return _series(match)


def sum_metric_samples(page: str, selector: Series) -> float | None:
    """Return the sum of the matching samples, or None if there are none."""
    name, labels = selector
    samples = []
    for line in page.splitlines():
        if not line.startswith(name) or (match := _SERIES.match(line)) is None:
            continue
        series, value = _series(match), line[match.end() :].split()
        if series[0] == name and labels <= series[1] and value and not isnan(number := float(value[0])):
            samples.append(number)
    return sum(samples) if samples else None


def _series(match: re.Match[str]) -> Series:
    return match[1], frozenset(_PAIR.findall(match[2] or ""))
