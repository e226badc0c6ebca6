"""Go's text/template, as far as Docker's users need it: fields, pipelines, variables, if/with/range, functions.

`Template(text, rules).render(value)` is all that others need. Not there, and refused: define, template, block, and methods.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from common.template.evaluate import Scope, execute
from common.template.functions import DOCKER_FUNCTIONS, GO_FUNCTIONS
from common.template.parser import parse
from common.template.rules import Rules, TemplateArgumentError, TemplateError

__all__ = ["DOCKER_FUNCTIONS", "GO_FUNCTIONS", "Rules", "Template", "TemplateArgumentError", "TemplateError"]


@contextmanager
def _limit_nesting() -> Iterator[None]:
    try:
        yield
    except RecursionError:
        raise TemplateError("it is nested too deep") from None


class Template:
    """A parsed template. Raises TemplateError where the text is wrong or does not fit the value."""

    @_limit_nesting()
    def __init__(self, text: str, rules: Rules | None = None) -> None:
        self._rules = rules or Rules(DOCKER_FUNCTIONS)
        self._nodes = parse(text, self._rules)

    @_limit_nesting()
    def render(self, value: Any) -> str:
        out: list[str] = []
        execute(self._nodes, value, Scope({"$": value}, self._rules), out)
        return "".join(out)
