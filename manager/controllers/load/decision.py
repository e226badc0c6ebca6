"""Decides whether something is overloaded, as a pure function of its samples and of the stored record.

1. Missing data changes nothing: without a recent sample, the record stays as it is.
2. An overload starts once the latest samples are HIGH for ten minutes, without a gap.
3. It ends once the latest samples are LOW for ten minutes, without a gap. Other values keep it.
4. While it lasts, it names the consumer of the latest HIGH sample.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from enum import Enum, auto
from typing import NamedTuple

from msgspec.structs import replace

from common.model.overload import Overload
from common.protocol.wire import USAGE_INTERVAL

SUSTAINED_SECONDS = 590.0  # ten minutes, less the imprecision of the nodes' timers
MAX_SAMPLE_AGE = 2 * USAGE_INTERVAL


class Level(Enum):
    LOW = auto()
    ELEVATED = auto()
    HIGH = auto()


class Sample(NamedTuple):
    """Describes a period of `seconds` that was reported in the usage interval that starts at `at`."""

    at: int
    seconds: float
    level: Level
    share: float
    consumer: str = ""


def judge_overload(samples: Sequence[Sample], recorded: Overload | None, now: float) -> Overload | None:
    """Return the new record. `samples` are ordered by time, and `now` is in Unix seconds."""
    if not samples or now - samples[-1].at >= MAX_SAMPLE_AGE:
        return recorded

    latest = samples[-1]
    if recorded and latest.level is Level.HIGH:
        return replace(recorded, consumer=latest.consumer)

    run = _find_latest_run(samples)
    if latest.level is Level.ELEVATED or sum(sample.seconds for sample in run) < SUSTAINED_SECONDS:
        return recorded
    if latest.level is Level.LOW:
        return None

    since = datetime.fromtimestamp(run[-1].at, UTC)
    return Overload(since=since, percent=round(100 * latest.share), consumer=latest.consumer)


def _find_latest_run(samples: Sequence[Sample]) -> list[Sample]:
    """Return the consecutive samples with the level of the latest one, newest first."""
    run = [samples[-1]]
    for sample in reversed(samples[:-1]):
        if sample.level is not run[-1].level or sample.at + USAGE_INTERVAL != run[-1].at:
            break
        run.append(sample)
    return run
