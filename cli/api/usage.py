"""Fetches the current resource usage of the cluster's nodes and tasks."""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice

from cli.api.client import DaemonClient

USAGE_PATH = "/shoal/v1/cluster/usage"
NODES, DISKS, TASKS = KINDS = ("nodes", "disks", "tasks")
_MAX_SAMPLES = 4  # the first sample has no rates, and busy nodes may miss some


def fetch_cluster_usage(client: DaemonClient, kind: str, ids: Collection[str]) -> dict[str, dict[str, list[float]]]:
    """Return usage by kind and ID. Sampling stops when every `kind` object in `ids` has reported, or at the sample limit.

    For nodes and tasks, the first two values are CPUs in use and bytes of memory. For disks, they are bytes used and bytes free.
    """
    usage: dict[str, dict[str, list[float]]] = {name: {} for name in KINDS}
    with client.stream("GET", USAGE_PATH) as response:
        for sample in islice(response.iter_json(), _MAX_SAMPLES):
            for name, by_id in usage.items():
                by_id |= sample.get(name) or {}
            if usage[kind].keys() >= {*ids}:
                break
    return usage
