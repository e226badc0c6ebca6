"""Implements the subset of Go's text/template that Docker users need: fields, pipelines, variables, if, with, range and functions.

The entry point is `Template(text, rules).render(value)`. `define`, `template`, `block` and methods are not supported and are
rejected.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from common.template.evaluate import TemplateScope, render_template_nodes
from common.template.functions import DOCKER_FUNCTIONS, GO_FUNCTIONS
from common.template.parser import parse_template
from common.template.rules import TemplateArgumentError, TemplateError, TemplateRules

__all__ = ["DOCKER_FUNCTIONS", "GO_FUNCTIONS", "Template", "TemplateArgumentError", "TemplateError", "TemplateRules"]


@contextmanager
def _limit_nesting() -> Iterator[None]:
    try:
        yield
    except RecursionError:
        raise TemplateError("nesting is too deep") from None


class Template:
    """Parses and renders a template. Raises TemplateError if it is invalid or does not match the value."""

    @_limit_nesting()
    def __init__(self, text: str, rules: TemplateRules | None = None) -> None:
        self._rules = rules or TemplateRules(DOCKER_FUNCTIONS)
        self._nodes = parse_template(text, self._rules)

    @_limit_nesting()
    def render(self, value: Any) -> str:
        out: list[str] = []
        render_template_nodes(self._nodes, value, TemplateScope({"$": value}, self._rules), out)
        return "".join(out)
