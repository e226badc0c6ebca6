"""Settings of rolling updates and rollbacks: what a partly given one leaves out."""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

ROLLOUT_DEFAULTS = {"Parallelism": 1, "Monitor": 5 * 10**9, "FailureAction": "pause", "Order": "stop-first"}


APPROVE = "approve"


def parse_canary_wait(text: str) -> int:
    """After which quiet while the other tasks follow a canary, in nanoseconds; 0: once somebody approves it."""
    if text == APPROVE:
        return 0
    from common.notation.units import parse_duration

    try:
        if quiet := parse_duration(text):
            return quiet
    except ValueError:
        pass
    raise ValueError(f"invalid value {text!r}: write {APPROVE}, or for how long no task may fail, as 5m")


def apply_rollout_defaults(spec: dict[str, Any]) -> None:
    """Fill what a partly given rollout leaves out, so that 0 stays 0 and absence means the default."""
    for name in ("UpdateConfig", "RollbackConfig"):
        if spec.get(name) is not None:
            spec[name] = {**ROLLOUT_DEFAULTS, **spec[name]}
    if (canary := spec.get("Canary")) is not None and canary.get("Tasks") == 0:
        del spec["Canary"]
