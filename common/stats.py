"""Reading a container's stats, in Docker's shape."""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import Any


def memory_working_set(memory: Mapping[str, Any]) -> int:
    """Of `memory_stats`, without the page cache that can be dropped: total_inactive_file of cgroup v1, inactive_file of v2."""
    whole, detail = memory.get("usage") or 0, memory.get("stats") or {}
    cache = detail.get("total_inactive_file", detail.get("inactive_file", 0))
    return int(whole - cache if cache < whole else whole)


def block_io_bytes(stats: Mapping[str, Any]) -> tuple[int, int]:
    """Bytes that were read from disks, and written to them."""
    totals = {"read": 0, "write": 0}
    for entry in (stats.get("blkio_stats") or {}).get("io_service_bytes_recursive") or []:
        kind = str(entry.get("op", "")).lower()
        if kind in totals:
            totals[kind] += entry.get("value") or 0
    return totals["read"], totals["write"]
