"""Fetches the current resource usage of the cluster's nodes and tasks."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient

if TYPE_CHECKING:
    from common.responses.usage import UsageSampleJson

USAGE_PATH = "/shoal/v1/cluster/usage"
NODES, DISKS, TASKS = KINDS = ("nodes", "disks", "tasks")
_MAX_SAMPLES = 4  # the first sample has no rates, and busy nodes may miss some


def fetch_cluster_usage(client: DaemonClient, kind: str, ids: Collection[str]) -> dict[str, dict[str, Sequence[float]]]:
    """Return usage by kind and ID. Sampling stops when every `kind` object in `ids` has reported, or at the sample limit.

    For nodes and tasks, the first two values are CPUs in use and bytes of memory. For disks, they are bytes used and bytes free.
    """
    usage: dict[str, dict[str, Sequence[float]]] = {name: {} for name in KINDS}
    with client.stream("GET", USAGE_PATH) as response:
        samples: Iterator[UsageSampleJson] = response.iter_json()
        for sample in islice(samples, _MAX_SAMPLES):
            usage[NODES].update(sample.get("nodes", {}))
            usage[DISKS].update(sample.get("disks", {}))
            usage[TASKS].update(sample.get("tasks", {}))
            if usage[kind].keys() >= {*ids}:
                break
    return usage
