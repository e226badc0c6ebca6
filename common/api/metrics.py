"""Records Prometheus metrics and renders them for a scrape.

Recording needs no library, and `prometheus_client` (1 MB) is imported on the first scrape. Each metric belongs to one process, so
the outputs of several processes can be concatenated.
"""

from __future__ import annotations

import os
import time
from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from prometheus_client.core import Metric

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
LATENCY_BUCKETS = (
    0.0001,
    0.00025,
    0.0005,
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
)
_START_TIME = time.time()


class Histogram:
    """Counts durations in buckets and sums them. `bounds` are inclusive upper bounds in seconds."""

    def __init__(self, bounds: Sequence[float] = LATENCY_BUCKETS) -> None:
        self._bounds = bounds
        self._counts = [0] * (len(bounds) + 1)
        self.sum = 0.0

    def observe(self, seconds: float) -> None:
        self._counts[bisect_left(self._bounds, seconds)] += 1
        self.sum += seconds

    @property
    def count(self) -> int:
        return sum(self._counts)

    def buckets(self) -> list[tuple[str, float]]:
        """Return each upper bound with its cumulative count, as Prometheus expects."""
        total, buckets = 0, []
        for bound, count in zip((*map(str, self._bounds), "+Inf"), self._counts, strict=True):
            total += count
            buckets.append((bound, float(total)))
        return buckets


class MetricsPage:
    """Builds the response to one scrape. Names are passed without the prefix, and labeled values are keyed by label value."""

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        self._families: list[Metric] = []

    def add_gauge(self, name: str, help: str, value: float) -> None:
        from prometheus_client.core import GaugeMetricFamily

        self._families.append(GaugeMetricFamily(self._prefix + name, help, value=value))

    def add_gauges(self, name: str, help: str, label: str, values: Mapping[str, float]) -> None:
        from prometheus_client.core import GaugeMetricFamily

        family = GaugeMetricFamily(self._prefix + name, help, labels=[label])
        for key, value in values.items():
            family.add_metric([key], value)
        self._families.append(family)

    def add_multi_label_gauge(
        self, name: str, help: str, labels: Sequence[str], values: Mapping[tuple[str, ...], float]
    ) -> None:
        """Add a gauge with several labels."""
        from prometheus_client.core import GaugeMetricFamily

        family = GaugeMetricFamily(self._prefix + name, help, labels=labels)
        for key, value in values.items():
            family.add_metric(key, value)
        self._families.append(family)

    def add_counters(
        self, name: str, help: str, label: Sequence[str], values: Iterable[tuple[Sequence[str], float]]
    ) -> None:
        """Add a counter. Pass the name without `_total`."""
        from prometheus_client.core import CounterMetricFamily

        family = CounterMetricFamily(self._prefix + name, help, labels=label)
        for key, value in values:
            family.add_metric(key, value)
        self._families.append(family)

    def add_histograms(self, name: str, help: str, label: str, values: Mapping[str, Histogram]) -> None:
        """Add histograms. If `label` is empty, `values` has a single histogram under the empty key."""
        from prometheus_client.core import HistogramMetricFamily

        family = HistogramMetricFamily(self._prefix + name, help, labels=[label] if label else [])
        for key, histogram in values.items():
            family.add_metric([key] if label else [], histogram.buckets(), histogram.sum)
        self._families.append(family)

    def add_process_metrics(self) -> None:
        pages = int(Path("/proc/self/statm").read_text().split()[1])
        self.add_gauge("resident_memory_bytes", "Resident memory size in bytes", pages * os.sysconf("SC_PAGE_SIZE"))
        self.add_counters("cpu_seconds", "Total user and system CPU time in seconds", (), [((), time.process_time())])
        self.add_gauge("start_time_seconds", "Start time of the process since the Unix epoch in seconds", _START_TIME)

    def render(self) -> bytes:
        from prometheus_client import CollectorRegistry, generate_latest

        registry = CollectorRegistry(auto_describe=False)
        registry.register(self)
        return generate_latest(registry)

    def collect(self) -> Iterable[Metric]:
        """Implement the collector interface of `prometheus_client`."""
        return self._families
