"""Defines option value types. Each wraps a pure parser that raises ValueError with a message for the user."""

from __future__ import annotations

from common.notation import autoscale, pairs, rollouts, times, units

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


class OptionValueType:
    """Defines a value type that is parsed by `read` and shown as `name` in the help."""

    def __init__(self, name: str, read: Callable[[str], Any]) -> None:
        self.name, self.read = name, read


AUTOSCALE = OptionValueType("rule", autoscale.parse_autoscale)
BYTES = OptionValueType("bytes", units.parse_bytes)
DURATION = OptionValueType("duration", units.parse_duration)
NANO_CPUS = OptionValueType("decimal", units.parse_cpus)
UINT = OptionValueType("uint", units.parse_uint)
PAIR = OptionValueType("key=value", pairs.parse_key_value)
DRIVER_OPTION = OptionValueType("key=value", pairs.parse_driver_option)
LABEL = OptionValueType("label", pairs.parse_label)
APPROVE_OR_DURATION = OptionValueType("approve|duration", rollouts.parse_canary_wait)
TIMESTAMP = OptionValueType("timestamp", times.parse_time_flag)
