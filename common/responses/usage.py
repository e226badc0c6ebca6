"""Declares the responses about resource usage."""

from collections.abc import Mapping, Sequence
from typing import NotRequired, TypedDict


class UsageSampleJson(TypedDict):
    """Describes a line of GET /cluster/usage. `encode_usage_line` in worker/api/tunnel/usage.py describes the values."""

    at: int
    tasks: Mapping[str, Sequence[float]]
    nodes: Mapping[str, Sequence[float]]
    disks: Mapping[str, Sequence[float]]
    web: Mapping[str, object]


class UsageSeriesJson(TypedDict):
    """Each point has a time, a duration, CPUs, memory, and a service's network rate or a node's disk usage."""

    ID: str
    Name: str
    Stack: NotRequired[str]  # only for services
    Points: Sequence[Sequence[float]]


class UsageHistoryJson(TypedDict):
    """Describes the response of GET /cluster/usage/history. `Missing` names the managers that did not respond."""

    Since: int
    Services: list[UsageSeriesJson]
    Nodes: list[UsageSeriesJson]
    Missing: list[str]
