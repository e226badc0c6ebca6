"""Extracts usage figures from container stats in Docker's format."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def memory_working_set(memory: Mapping[str, Any]) -> int:
    """Return the usage in `memory_stats` minus reclaimable page cache (total_inactive_file on cgroup v1, inactive_file on v2)."""
    usage, detail = memory.get("usage") or 0, memory.get("stats") or {}
    cache = detail.get("total_inactive_file", detail.get("inactive_file", 0))
    return int(usage - cache if cache < usage else usage)


def block_io_bytes(stats: Mapping[str, Any]) -> tuple[int, int]:
    """Return the bytes read from and written to block devices."""
    totals = {"read": 0, "write": 0}
    for entry in (stats.get("blkio_stats") or {}).get("io_service_bytes_recursive") or []:
        kind = str(entry.get("op", "")).lower()
        if kind in totals:
            totals[kind] += entry.get("value") or 0
    return totals["read"], totals["write"]
