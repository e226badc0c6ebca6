"""Formats the status of operations that managers retry automatically, such as sending notifications."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.escape import escape_control_chars
from cli.show.units import format_timestamp_age

if TYPE_CHECKING:
    from common.responses.notifications import ReceiverJson
    from common.responses.registry import RegistryAccountJson


def format_retry_status(status: ReceiverJson | RegistryAccountJson) -> str:
    """Return "ok", or the time of the first failure and the error."""
    if not status["Trouble"]:
        return "ok"
    return (
        f"failing since {format_timestamp_age(status.get('FailingSince'))}: {escape_control_chars(status['Trouble'])}"
    )
