"""What the templates of one place may do, and what is wrong with one, as the sentence that its writer reads."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any

from common.errors import InvalidArgument

_STEP_COST, _ITEM_COST = 100, 10  # characters that a step, and an entry of a map or list, count as
_MAX_MESSAGE_LENGTH = 1000  # characters of that sentence: values may be in it


class TemplateError(InvalidArgument):
    def __init__(self, message: str) -> None:
        super().__init__(f"template parsing error: {message[:_MAX_MESSAGE_LENGTH]}")


class TemplateArgumentError(TemplateError):
    """A function cannot do with these values what it does with others."""


class Rules:
    """`functions` by name; `work`: what all of them together may cost, in characters that are read or made, a step being 100 of them;
    `strict`: a key that a map lacks is a mistake."""

    def __init__(
        self, functions: Mapping[str, Callable[..., Any]], work: float = math.inf, *, strict: bool = False
    ) -> None:
        self.functions = functions
        self.strict = strict
        self._budget = work

    def charge(self, *values: Any, count: int = 1) -> None:
        """Count one, or several, that have to do with these."""
        sizes = (
            len(value) * (1 if isinstance(value, str) else _ITEM_COST) for value in values if hasattr(value, "__len__")
        )
        self._budget -= _STEP_COST * count + sum(sizes)
        if self._budget < 0:
            raise TemplateError("it takes too many steps or makes too much text: loop less often")

    def call(self, name: str, arguments: list[Any]) -> Any:
        """Raises TemplateError for an unknown one, or arguments that do not fit."""
        if name not in self.functions:
            raise TemplateError(f'function "{name}" not defined. Known are: {", ".join(self.functions)}')
        self.charge(*arguments)
        try:
            result = self.functions[name](*arguments)
        except (TypeError, AttributeError, ValueError, ArithmeticError) as error:
            raise TemplateArgumentError(f"error calling {name}: {error}") from None
        self.charge(result)
        return result
