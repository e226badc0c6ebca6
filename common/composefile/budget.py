"""Bounds the size of a project during loading, since variables, `include` and `extends` can multiply the input."""

from __future__ import annotations

from typing import Any

from common.compose.errors import ComposeError
from common.limits import MAX_COMPOSE_INCLUDES, MAX_EXPANSION, MAX_PROJECT_VALUES, MAX_TOTAL_EXPANSION


class ComposeExpansionBudget:
    """Counts the expansion of one load. Each `add_` method raises ComposeError at `where` once its limit is exceeded."""

    def __init__(self) -> None:
        self._string_length = self._total_length = self._values = self._includes = 0

    def reset_string_length(self) -> None:
        self._string_length = 0

    def add_substitution(self, value: str, where: str) -> str:
        """Count a variable's value toward the current string, and return it."""
        self._string_length += len(value)
        if self._string_length > MAX_EXPANSION:
            raise ComposeError(where, f"interpolated value exceeds {MAX_EXPANSION >> 20} MiB")
        self.add_characters(len(value), where)
        return value

    def add_characters(self, characters: int, where: str) -> None:
        self._total_length += characters
        if self._total_length > MAX_TOTAL_EXPANSION:
            raise ComposeError(
                where, f"interpolated variables and env files exceed {MAX_TOTAL_EXPANSION >> 20} MiB in total"
            )

    def add_include(self, where: str) -> None:
        self._includes += 1
        if self._includes > MAX_COMPOSE_INCLUDES:
            raise ComposeError(where, f"too many includes: the limit is {MAX_COMPOSE_INCLUDES}, counting repeats")

    def add_values(self, value: Any, where: str) -> None:
        """Count a value and everything nested in it."""
        self._values += _count_values(value)
        if self._values > MAX_PROJECT_VALUES:
            raise ComposeError(
                where,
                f"the project has more than {MAX_PROJECT_VALUES} values after resolving include and extends",
            )


def _count_values(value: Any) -> int:
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return 1 + sum(map(_count_values, inner))
