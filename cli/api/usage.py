"""What nodes and tasks use now, as all nodes tell it together."""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice

from cli.api.client import Client

USAGE_PATH = "/shoal/v1/cluster/usage"
NODES, DISKS, TASKS = KINDS = ("nodes", "disks", "tasks")
_MAX_SAMPLES = 4  # of which the first has no rates yet; busy nodes may miss some


def fetch_cluster_usage(client: Client, kind: str, wanted: Collection[str]) -> dict[str, dict[str, list[float]]]:
    """Figures by kinds and ids, until all of a kind that are `wanted` are known. Of nodes and tasks: processors in use and bytes of memory,
    first; of disks: bytes that are used and free."""
    found: dict[str, dict[str, list[float]]] = {name: {} for name in KINDS}
    with client.stream("GET", USAGE_PATH) as response:
        for line in islice(response.iter_json(), _MAX_SAMPLES):
            for name, known in found.items():
                known |= line.get(name) or {}
            if found[kind].keys() >= {*wanted}:
                break
    return found
