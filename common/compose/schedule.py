"""Translates `x-shoal.schedule`, the cron schedule of a job."""

from __future__ import annotations

from typing import Any

from common.compose.keys import check_compose_keys
from common.compose.values import ValueParser, as_duration, as_str, translate_keys_to_api_fields

KEYS: dict[str, tuple[str, ValueParser]] = {
    "cron": ("Cron", as_str),
    "timezone": ("Timezone", as_str),
    "overlap": ("Overlap", as_str),
    "start_deadline": ("StartDeadline", as_duration),
}


def translate_schedule(value: Any, where: str) -> dict[str, Any]:
    """Translate a map or a bare cron expression such as `0 3 * * *`. Return {} if there is no schedule."""
    entry = {"cron": value} if isinstance(value, str) and value else value
    return translate_keys_to_api_fields(check_compose_keys(entry, KEYS, where), KEYS, where)
