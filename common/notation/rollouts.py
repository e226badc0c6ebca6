"""Parses the settings of canary updates."""

from __future__ import annotations

from typing import Any

from common.notation.units import parse_duration

APPROVE = "approve"


def parse_canary_wait(text: str) -> int:
    """Parse how long canary tasks must run without failure, in nanoseconds. `approve` gives 0, which requires manual approval."""
    if text == APPROVE:
        return 0
    try:
        if duration := parse_duration(text):
            return duration
    except ValueError:
        pass
    raise ValueError(
        f"invalid value {text!r}: use {APPROVE}, or a duration such as 5m that canary tasks must run without failing"
    )


def remove_disabled_canary(spec: dict[str, Any]) -> None:
    if (canary := spec.get("Canary")) is not None and canary.get("Tasks") == 0:
        del spec["Canary"]
