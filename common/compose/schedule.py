"""`x-shoal: {schedule: …}` of a service: when its job runs."""

from __future__ import annotations

from typing import Any

from common.compose.keys import check_keys
from common.compose.values import ValueParser, as_duration, as_str, map_fields

KEYS: dict[str, tuple[str, ValueParser]] = {
    "cron": ("Cron", as_str),
    "timezone": ("Timezone", as_str),
    "overlap": ("Overlap", as_str),
    "start_deadline": ("StartDeadline", as_duration),
}


def translate_schedule(value: Any, where: str) -> dict[str, Any]:
    """Also from the times alone: "0 3 * * *". {} where there is none."""
    given = {"cron": value} if isinstance(value, str) and value else value
    return map_fields(check_keys(given, KEYS, where), KEYS, where)
