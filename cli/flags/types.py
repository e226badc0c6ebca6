"""Defines option value types. Each wraps a pure parser that raises ValueError with a message for the user."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import click

from common.notation import pairs, times, units
from common.notation.renamed import RenamedKeys


class OptionValueType(click.ParamType[Any]):
    """Defines a value type that is parsed by `read` and shown as `name` in the help."""

    def __init__(self, name: str, read: Callable[[str], Any]) -> None:
        self.name = name
        self._read = read

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if not isinstance(value, str):
            return value
        try:
            return self._read(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


class RenamedChoice(click.Choice[str]):
    """Rejects the old spelling of a choice with an error that names the current one."""

    def __init__(self, choices: Iterable[str], renames: RenamedKeys) -> None:
        super().__init__(choices)
        self._renames = renames

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if value in self._renames.current_by_old:
            self.fail(self._renames.describe_rename(value), param, ctx)
        return super().convert(value, param, ctx)


BYTES = OptionValueType("bytes", units.parse_bytes)
DURATION = OptionValueType("duration", times.parse_duration_with_days)
NANO_CPUS = OptionValueType("decimal", units.parse_cpus)
UINT = OptionValueType("uint", units.parse_uint)
PAIR = OptionValueType("key=value", pairs.parse_key_value)
DRIVER_OPTION = OptionValueType("key=value", pairs.parse_driver_option)
LABEL = OptionValueType("label", pairs.parse_label)
TIMESTAMP = OptionValueType("timestamp", times.parse_time_flag)
