"""Provides parsing and defaults for the settings of rolling updates and rollbacks."""

from __future__ import annotations

from typing import Any

from common.notation.units import parse_duration

ROLLOUT_DEFAULTS = {"Parallelism": 1, "Monitor": 5 * 10**9, "FailureAction": "pause", "Order": "stop-first"}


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


def apply_rollout_defaults(spec: dict[str, Any]) -> None:
    """Fill in the omitted rollout settings in place, so that an explicit 0 stays distinct from the default."""
    for name in ("UpdateConfig", "RollbackConfig"):
        if spec.get(name) is not None:
            spec[name] = {**ROLLOUT_DEFAULTS, **spec[name]}
    if (canary := spec.get("Canary")) is not None and canary.get("Tasks") == 0:
        del spec["Canary"]
