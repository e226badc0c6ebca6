"""Formats the next run time of a scheduled job."""

from __future__ import annotations

import time
from typing import Any

from cli.show.units import humanize_duration
from common.notation.times import timestamp_seconds


def format_next_run(service: dict[str, Any]) -> str:
    """Return text such as "in 3 hours", or "" if no run is scheduled."""
    at = timestamp_seconds((service.get("JobStatus") or {}).get("NextRun"))
    return f"in {humanize_duration(max(at - time.time(), 0)).lower()}" if at and not service.get("Stopped") else ""
