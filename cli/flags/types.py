"""Defines option value types. Each wraps a pure parser that raises ValueError with a message for the user."""

from __future__ import annotations

from common.notation import autoscale, pairs, rollouts, times, units

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


class ValueType:
    """Defines a value type that is parsed by `read` and shown as `name` in the help."""

    def __init__(self, name: str, read: Callable[[str], Any]) -> None:
        self.name, self.read = name, read


AUTOSCALE = ValueType("rule", autoscale.parse_autoscale)
BYTES = ValueType("bytes", units.parse_bytes)
DURATION = ValueType("duration", units.parse_duration)
NANO_CPUS = ValueType("decimal", units.parse_cpus)
UINT = ValueType("uint", units.parse_uint)
PAIR = ValueType("key=value", pairs.parse_pair)
LABEL = ValueType("label", pairs.parse_label)
APPROVE_OR_DURATION = ValueType("approve|duration", rollouts.parse_canary_wait)
TIMESTAMP = ValueType("timestamp", times.parse_time_flag)
