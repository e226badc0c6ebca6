"""Collects the metrics of the manager session and of task actions."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from common.api.metrics import LATENCY_BUCKETS, Histogram

DURATION_BUCKETS = (*LATENCY_BUCKETS[6:], 30.0, 60.0, 300.0)


@dataclass
class SessionMetrics:
    """Holds the metrics. `actions` counts by kind and outcome (done or failed), and `durations` is keyed by kind."""

    connected: bool = False
    sessions: int = 0
    actions: Counter[tuple[str, str]] = field(default_factory=Counter)
    durations: dict[str, Histogram] = field(default_factory=dict)

    def record_action(self, kind: str, outcome: str, seconds: float) -> None:
        self.actions[kind, outcome] += 1
        if kind not in self.durations:
            self.durations[kind] = Histogram(DURATION_BUCKETS)
        self.durations[kind].observe(seconds)
