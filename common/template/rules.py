"""Defines template errors, and the functions and resource budget available to a template."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any

from common.errors import InvalidArgument

_STEP_COST, _ITEM_COST = 100, 10  # in characters, per step and per collection item
_MAX_MESSAGE_LENGTH = 1000  # messages can contain values


class TemplateError(InvalidArgument):
    def __init__(self, message: str) -> None:
        super().__init__(f"template parsing error: {message[:_MAX_MESSAGE_LENGTH]}")


class TemplateArgumentError(TemplateError):
    """Reports invalid arguments to a template function."""


class TemplateRules:
    """Holds the available functions and a budget, which is shared by all templates that use these rules.

    `budget` is in characters read or produced, and each step costs 100. With `strict`, a missing map key is an error.
    """

    def __init__(
        self, functions: Mapping[str, Callable[..., Any]], budget: float = math.inf, *, strict: bool = False
    ) -> None:
        self.functions = functions
        self.strict = strict
        self._budget = budget

    def charge_budget(self, *values: Any, count: int = 1) -> None:
        """Charge `count` steps plus the size of `values`. Raises TemplateError if the budget is exhausted."""
        sizes = (
            len(value) * (1 if isinstance(value, str) else _ITEM_COST) for value in values if hasattr(value, "__len__")
        )
        self._budget -= _STEP_COST * count + sum(sizes)
        if self._budget < 0:
            raise TemplateError("the template exceeds the limit on steps and output size: use fewer iterations")

    def call_function(self, name: str, arguments: list[Any]) -> Any:
        """Call a function. Raises TemplateError if it is unknown or its arguments are invalid."""
        if name not in self.functions:
            raise TemplateError(f'function "{name}" not defined. Available functions: {", ".join(self.functions)}')
        self.charge_budget(*arguments)
        try:
            result = self.functions[name](*arguments)
        except (TypeError, AttributeError, ValueError, ArithmeticError) as error:
            raise TemplateArgumentError(f"error calling {name}: {error}") from None
        self.charge_budget(result)
        return result
