"""Defines the syntax tree of a template."""

from __future__ import annotations

from typing import Any, NamedTuple


class TemplateLiteral(NamedTuple):
    value: Any


class TemplateFieldPath(NamedTuple):
    """Accesses fields, starting from the dot, a variable or a parenthesized expression."""

    start: str | TemplatePipeline
    fields: tuple[str, ...]


class TemplateCall(NamedTuple):
    """Calls a function. If `function` is a TemplateFieldPath, this is a method call such as `.Label "x"`."""

    function: str | TemplateFieldPath
    arguments: tuple[Expression, ...]


class TemplatePipeline(NamedTuple):
    """Passes the result of each step as the last argument of the next. The variables in `declares` receive the final result."""

    steps: tuple[Expression, ...]
    declares: tuple[str, ...] = ()
    assigns: bool = False


Expression = TemplateLiteral | TemplateFieldPath | TemplateCall | TemplatePipeline


class TemplateText(NamedTuple):
    text: str


class TemplateOutput(NamedTuple):
    pipe: TemplatePipeline


class TemplateBlock(NamedTuple):
    """Represents an if, with or range block. `otherwise` is its else branch."""

    kind: str
    pipe: TemplatePipeline
    body: tuple[Node, ...]
    otherwise: tuple[Node, ...]


class TemplateLoopControl(NamedTuple):
    """Represents break or continue."""

    kind: str


Node = TemplateText | TemplateOutput | TemplateBlock | TemplateLoopControl
