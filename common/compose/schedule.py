"""`x-shoal: {schedule: …}` of a service: when its job runs."""

from __future__ import annotations

from typing import Any

from common.compose.keys import check_keys
from common.compose.values import Reader, duration, fields, text

KEYS: dict[str, tuple[str, Reader]] = {
    "cron": ("Cron", text),
    "timezone": ("Timezone", text),
    "overlap": ("Overlap", text),
    "start_deadline": ("StartDeadline", duration),
}


def schedule(value: Any, where: str) -> dict[str, Any]:
    """Also from the times alone: "0 3 * * *". {} where there is none."""
    given = {"cron": value} if isinstance(value, str) and value else value
    return fields(check_keys(given, KEYS, where), KEYS, where)
