"""How things do that managers try again and again by themselves, such as receivers of messages."""

from __future__ import annotations

from collections.abc import Mapping

from cli.show.units import format_timestamp_age
from cli.visible import escape_controls


def format_retry_status(tried: Mapping[str, str]) -> str:
    """ "ok", or since when it fails, and why."""
    if not tried["Trouble"]:
        return "ok"
    return f"failing since {format_timestamp_age(tried['FailingSince'])}: {escape_controls(tried['Trouble'])}"
