"""Formats the status of operations that managers retry automatically, such as sending notifications."""

from __future__ import annotations

from collections.abc import Mapping

from cli.escape import escape_control_chars
from cli.show.units import format_timestamp_age


def format_retry_status(status: Mapping[str, str]) -> str:
    """Return "ok", or the time of the first failure and the error."""
    if not status["Trouble"]:
        return "ok"
    return f"failing since {format_timestamp_age(status['FailingSince'])}: {escape_control_chars(status['Trouble'])}"
