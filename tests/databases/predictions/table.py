"""Reads the failure table from the manual.

A cell predicts an action with a phrase such as "Replaced after 5 s" or "Move". An action that it does not name must not happen. It
forbids every stop with "Keep running" or "resume", and predicts nothing with a dash.
"""

import re
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/failover.md"
HEADING = "## What happens when a server fails"
DURATION = r"(\d+) (s|min)\b"
_UNIT_SECONDS = {"s": 1, "min": 60}


class Workload(StrEnum):
    """Names the columns with predictions, in their order."""

    STATELESS = "stateless services"
    OTHER = "other tasks"
    VOLUME = "replicated volumes"


class Action(StrEnum):
    START_ELSEWHERE = "start on another node"
    PAUSE = "are paused"
    STOP = "stop"
    FAIL_RUN = "count as failed"


_ACTIONS = {
    "replaced": Action.START_ELSEWHERE,
    "start": Action.START_ELSEWHERE,
    "fail over": Action.START_ELSEWHERE,
    "paused": Action.PAUSE,
    "stopped": Action.STOP,
    "counts as failed": Action.FAIL_RUN,
}
_TIMED_ACTION = re.compile(rf"\b({'|'.join(_ACTIONS)}) after {DURATION}")


class Prediction(NamedTuple):
    workload: Workload
    text: str
    delays: dict[Action, int]  # seconds
    moves: bool  # before the node is off
    survives: bool


class Row(NamedTuple):
    event: str
    cluster: str
    predictions: list[Prediction]


def read_rows() -> list[Row]:
    _, _, section = PAGE.read_text().partition(f"\n{HEADING}\n")
    section, _, _ = section.partition("\n## ")
    lines = [line for line in section.splitlines() if line.startswith("|")]
    return [_parse_row(line) for line in lines[2:]]


def _parse_row(line: str) -> Row:
    without_links = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", line)
    event, cluster, *cells = [cell.strip() for cell in without_links.strip("|").split("|")]
    predictions = [_parse_cell(workload, cell) for workload, cell in zip(Workload, cells, strict=True) if cell != "–"]
    return Row(event, cluster, predictions)


def _parse_cell(workload: Workload, cell: str) -> Prediction:
    text = cell.lower()
    delays = {_ACTIONS[verb]: int(number) * _UNIT_SECONDS[unit] for verb, number, unit in _TIMED_ACTION.findall(text)}
    survives = "keep running" in text or "resume" in text
    return Prediction(workload, cell, delays, moves=text.startswith("move"), survives=survives)
